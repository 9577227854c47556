"""Calls the service of test_service.ts with Python's grpcio, and prints the results as JSON.

Usage: grpcio.py HOST:PORT
"""

import json
import sys

import grpc


def note(text, data=b""):
    """Encodes a Note. Its texts have less than 128 bytes."""
    encoded = text.encode()
    message = bytes([0x0A, len(encoded)]) + encoded
    size = len(data)
    if size == 0:
        return message
    varint = b""
    while size > 127:
        varint += bytes([size & 127 | 128])
        size >>= 7
    return message + b"\x12" + varint + bytes([size]) + data


def same(response, request):
    """The server adds the fields that the request omits."""
    return response.startswith(request)


def outcome(call):
    """The status of a call that fails."""
    try:
        count = sum(1 for _ in call())
        return ["OK", count]
    except grpc.RpcError as error:
        trailers = dict(error.trailing_metadata())
        return [error.code().name, error.details(), trailers]


OPTIONS = [("grpc.max_receive_message_length", -1)]
METADATA = [("x-text", "a, b")]
large = note("large", bytes(range(256)) * 20000)

with grpc.insecure_channel(sys.argv[1], OPTIONS) as channel:
    unary = channel.unary_unary("/test.Test/Unary")
    collect = channel.stream_unary("/test.Test/Collect")
    spread = channel.unary_stream("/test.Test/Spread")
    chat = channel.stream_stream("/test.Test/Chat")
    notes = [note(f"{i}") for i in range(100)]
    futures = [unary.future(note(f"{i}")) for i in range(500)]
    print(json.dumps({
        "unary": same(unary(note("ä")), note("ä")),
        "large": same(unary(large), large),
        "gzip": same(
            unary(large, compression=grpc.Compression.Gzip), large),
        "collect": b"0,1,2," in collect(iter(notes)),
        "chat": all(map(same, chat(iter(notes)), notes)),
        "many": all(
            same(f.result(), note(f"{i}")) for i, f in enumerate(futures)),
        "broken": outcome(lambda: spread(note("break") + b"\x18\x0a")),
        "failed": outcome(lambda: [unary(note("fail Schlüssel, 100 %\n"))]),
        "metadata": outcome(
            lambda: [unary(note("fail "), metadata=METADATA)]),
        "deadline": outcome(lambda: [unary(note("wait"), timeout=0.1)])[0],
        "missing": outcome(
            lambda: [channel.unary_unary("/test.Test/Missing")(b"")])[0],
    }))
