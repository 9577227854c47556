/**
 * Calls the service of test_service.ts with grpc-js on Node, and prints the same results as
 * grpcio.py.
 *
 *     node node_client.mjs HOST:PORT
 */

import * as grpc from "@grpc/grpc-js";
import { Buffer } from "node:buffer";
import process from "node:process";

const LARGE_BYTES = 5_000_000;

/** Encodes a Note. */
function note(text, data = Buffer.alloc(0)) {
  const encoded = Buffer.from(text);
  const size = [];
  for (let left = data.length; left > 0; left >>>= 7) {
    size.push(left & 127 | (left > 127 ? 128 : 0));
  }
  const head = [Buffer.from([0x0a, encoded.length]), encoded];
  if (data.length === 0) return Buffer.concat(head);
  return Buffer.concat([...head, Buffer.from([0x12, ...size]), data]);
}

/** The server adds the fields that the request omits. */
function isSame(response, request) {
  return response?.subarray(0, request.length).equals(request) ?? false;
}

const asIs = (bytes) => bytes;
const client = new grpc.Client(
  process.argv[2],
  grpc.credentials.createInsecure(),
  { "grpc.max_receive_message_length": -1 },
);

/** Makes a call and returns its responses and its status. */
function call(method, requests, { metadata = {}, timeoutMs = 10_000 } = {}) {
  const sent = new grpc.Metadata();
  for (const [name, value] of Object.entries(metadata)) sent.set(name, value);
  const path = `/test.Test/${method}`;
  const options = { deadline: Date.now() + timeoutMs };
  const stream = client.makeBidiStreamRequest(path, asIs, asIs, sent, options);
  const responses = [];
  stream.on("data", (response) => responses.push(response));
  stream.on("error", () => {});
  for (const request of requests) stream.write(request);
  stream.end();
  return new Promise((resolve) =>
    stream.on("status", (status) => resolve({ responses, status }))
  );
}

async function echoes(method, request, options) {
  const { responses: [response] } = await call(method, [request], options);
  return isSame(response, request);
}

async function failure(method, request, options) {
  const { status } = await call(method, [request], options);
  const trailers = Object.entries(status.metadata.getMap())
    .filter(([name]) => name.startsWith("x-"));
  const { code, details } = status;
  return [grpc.status[code], details, Object.fromEntries(trailers)];
}

const large = note("large", Buffer.alloc(LARGE_BYTES, "large"));
const notes = Array.from({ length: 100 }, (_, at) => note(`${at}`));
const collected = await call("Collect", notes);
const chat = await call("Chat", notes);
const many = Array.from({ length: 500 }, (_, at) => note(`${at}`));
const [deadline] = await failure("Unary", note("wait"), { timeoutMs: 100 });
const [missing] = await failure("Missing", note("a"));
console.log(JSON.stringify({
  unary: await echoes("Unary", note("ä")),
  large: await echoes("Unary", large),
  gzip: await echoes("Unary", large, {
    metadata: { "grpc-internal-encoding-request": "gzip" },
  }),
  collect: collected.responses[0].includes("0,1,2,"),
  chat: notes.every((request, at) => isSame(chat.responses[at], request)),
  many: (await Promise.all(many.map((one) => echoes("Unary", one))))
    .every(Boolean),
  broken: await failure(
    "Spread",
    Buffer.concat([note("break"), Buffer.from([0x18, 10])]),
  ),
  failed: await failure("Unary", note("fail Schlüssel, 100 %\n")),
  metadata: await failure("Unary", note("fail "), {
    metadata: { "x-text": "a, b" },
  }),
  deadline,
  missing,
}));
client.close();
