"""Stores orders, sends their receipts from a queue, and finds orders by their customer.

Usage: python orders.py [HOST:PORT]

../README.md shows how to generate the modules kvstore_pb2 and kvstore_pb2_grpc.
"""

import json
import secrets
import sys
import threading
import time

import grpc

import kvstore_pb2 as pb
import kvstore_pb2_grpc as services

RECEIPTS = b"queue:receipts/"
BY_CUSTOMER = pb.Index(prefix=b"orders/", name="customer", fields=["customer"])
LEASE_TTL_MS = 10_000

channel = grpc.insecure_channel(
    sys.argv[1] if len(sys.argv) > 1 else "127.0.0.1:50051",
    # A value can have 8 MiB, and gRPC accepts only 4 MiB by default.
    options=[("grpc.max_receive_message_length", 32 * 1024 * 1024)],
)
kv = services.KeyValueStub(channel)
queues = services.QueuesStub(channel)
indexes = services.IndexesStub(channel)


def commit(*operations):
    kv.Transact(pb.TransactRequest(then=operations))


def create_index():
    """Waits until the index covers the existing orders. Repeating the request is harmless."""
    request = pb.CreateIndexesRequest(indexes=[BY_CUSTOMER])
    while indexes.CreateIndexes(request).indexes[0].state == pb.IndexInfo.BUILDING:
        time.sleep(0.1)


def place_order(number, order):
    """Stores the order and enqueues its receipt in one transaction: both happen, or neither."""
    value = json.dumps(order).encode()
    commit(
        pb.Operation(put=pb.PutRequest(key=f"orders/{number}".encode(), value=value)),
        pb.Operation(enqueue=pb.EnqueueRequest(queue=RECEIPTS, value=value)),
    )


def keep_alive(lease, stopped):
    """Renews the listener's lease. If the lease ends, other listeners get its messages."""
    while not stopped.wait(LEASE_TTL_MS / 3 / 1000):
        try:
            kv.KeepAliveOnce(pb.KeepAliveRequest(lease=lease), timeout=LEASE_TTL_MS / 3 / 1000)
        except grpc.RpcError as error:
            print("Could not renew the lease:", error.details(), file=sys.stderr)


def send_receipts(count):
    """Listens to the queue until this many messages are done."""
    lease = 1 + secrets.randbits(52)
    stream = queues.Listen(
        pb.ListenRequest(queue=RECEIPTS, lease=lease, ttl_ms=LEASE_TTL_MS, concurrency=1)
    )
    stopped = threading.Event()
    threading.Thread(target=keep_alive, args=(lease, stopped), daemon=True).start()
    messages = (message for response in stream for message in response.messages)
    try:
        for _, message in zip(range(count), messages):
            order = json.loads(message.value)
            print(f"Receipt for {order['customer']}: {order['item']}")
            finish = pb.FinishRequest(
                queue=RECEIPTS, lease=lease, id=message.id, delivery=message.delivery
            )
            commit(pb.Operation(finish=finish))
        stop = pb.StopListeningRequest(queue=RECEIPTS, lease=lease, leave=True)
        commit(pb.Operation(stop_listening=stop))
    finally:
        stopped.set()
        stream.cancel()


def orders_of(customer):
    """Returns the first page of a customer's orders. A query states its values as JSON."""
    wanted = pb.IndexRange(index=BY_CUSTOMER, equals=[json.dumps(customer)])
    page = indexes.Query(pb.QueryRequest(range=wanted))
    return [json.loads(entry.value) for entry in page.entries]


create_index()
place_order(1, {"customer": "ann", "item": "pear"})
place_order(2, {"customer": "bob", "item": "plum"})
place_order(3, {"customer": "ann", "item": "fig"})
send_receipts(3)
print("Orders of ann:", ", ".join(order["item"] for order in orders_of("ann")))
