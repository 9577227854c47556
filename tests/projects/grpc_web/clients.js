/**
 * Watches, listens and lists with the official clients of gRPC-Web, and prints "ok" if all went
 * well. `tests/service/grpc/web_interop_test.ts` generates `kvstore_pb.js`, and runs this program.
 *
 * Usage: node clients.js ORIGIN URL...
 */

import assert from "node:assert/strict";
import { on } from "node:events";
import process from "node:process";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { createGrpcWebTransport } from "@connectrpc/connect-web";
import grpcWeb from "grpc-web";
import { JSDOM } from "jsdom";
import { KeyValue, Queues } from "./kvstore_pb.js";

const [origin, ...urls] = process.argv.slice(2);
// jsdom's XMLHttpRequest enforces CORS, as a browser does for a page of this origin.
globalThis.XMLHttpRequest =
  new JSDOM("", { url: origin }).window.XMLHttpRequest;

const INVALID_ARGUMENT = 3;
const NOT_FOUND = 5;
const bytes = (text) => new TextEncoder().encode(text);

function connectClient(service, baseUrl) {
  return createClient(service, createGrpcWebTransport({ baseUrl }));
}

/**
 * A client with the interface of Connect, which makes the same calls to the library `grpc-web` as
 * the code that protoc-gen-grpc-web generates with `mode=grpcwebtext`. That generator isn't in any
 * package registry: its npm package downloads it from GitHub.
 */
function grpcWebClient(service, baseUrl) {
  const base = new grpcWeb.GrpcWebClientBase({ format: "text" });
  const client = {};
  for (
    const { name, localName, methodKind, input, output } of service.methods
  ) {
    const path = `/${service.typeName}/${name}`;
    const descriptor = new grpcWeb.MethodDescriptor(
      path,
      methodKind,
      Object,
      Object,
      (request) => toBinary(input, create(input, request)),
      (response) => fromBinary(output, response),
    );
    client[localName] = (request) => {
      const args = [baseUrl + path, request, {}, descriptor];
      return methodKind === "unary"
        ? base.unaryCall(...args)
        : responsesOf(base.serverStreaming(...args));
    };
  }
  return client;
}

/** Turns the events of a stream of `grpc-web` into an async iterator. */
async function* responsesOf(stream) {
  try {
    for await (const [response] of on(stream, "data", { close: ["end"] })) {
      yield response;
    }
  } finally {
    stream.cancel();
  }
}

/** Returns a function that resolves with the next response of a stream. */
function readerOf(responses) {
  const iterator = responses[Symbol.asyncIterator]();
  return async () => (await iterator.next()).value;
}

/** Each change arrives while the stream is open. The sizes need every kind of base64 padding. */
async function checkWatch(kv, name) {
  const key = bytes(name);
  const next = readerOf(kv.watchKeys({ target: { case: "key", value: key } }));
  assert.equal((await next()).response.case, "created");
  for (const size of [1, 2, 3, 300_000]) {
    const value = Uint8Array.from({ length: size }, (_, at) => at);
    await kv.put({ key, value });
    const [event] = (await next()).response.value.events;
    assert.deepEqual(event.entry.value, value);
    assert.deepEqual((await kv.get({ key })).entry.value, value);
  }
}

/** A refused watch fails its call, and a list ends by itself. */
async function checkEnds(kv, name) {
  const target = { case: "key", value: bytes("") };
  const refused = readerOf(kv.watchKeys({ target }));
  assert.equal((await refused()).response.case, "cancelled");
  await assert.rejects(refused, { code: INVALID_ARGUMENT });

  const range = { start: bytes(name), end: bytes(`${name}\0`) };
  const page = readerOf(kv.list({ range }));
  assert.equal((await page()).entries.length, 1);
  assert.equal(await page(), undefined);
}

async function checkListener({ kv, queues }, name) {
  const queue = bytes(`queue:${name}/`);
  const commit = (type, value) =>
    kv.transact({ then: [{ operation: { case: type, value } }] });
  const { lease } = await kv.grant({ ttlMs: 60_000n });
  const next = readerOf(queues.listen({ queue, lease, concurrency: 1 }));
  assert.deepEqual((await next()).messages, []);
  await commit("enqueue", { queue, value: bytes("job") });
  const [{ id, delivery, value }] = (await next()).messages;
  assert.deepEqual(value, bytes("job"));
  assert.equal((await kv.keepAliveOnce({ lease })).ttlMs, 60_000n);
  await commit("finish", { queue, lease, id, delivery });
  await kv.revoke({ lease });
  await assert.rejects(next, { code: NOT_FOUND });
}

for (const [at, url] of urls.entries()) {
  for (const clientOf of [connectClient, grpcWebClient]) {
    const name = `${clientOf.name}${at}`;
    console.error(name, url);
    const kv = clientOf(KeyValue, url);
    await checkWatch(kv, name);
    await checkEnds(kv, name);
    await checkListener({ kv, queues: clientOf(Queues, url) }, name);
  }
}
console.log("ok");
// The watches are still open, as in a page that its user closes.
process.exit();
