/** How the gateway divides responses into chunks, without a connection. */

import { assertEquals, assertGreater, assertLess } from "@std/assert";
import { Buffer } from "node:buffer";
import { headerOf } from "../../../base/http2/headers.ts";
import { LIMITS, MIB } from "../../../base/limits.ts";
import { NodeResources } from "../../../base/resources/resources.ts";
import type { Sender } from "../../../service/server/call.ts";
import type { JsonWriterOptions } from "../../../service/server/json_response.ts";
import {
  type FormatWriter,
  TranslatedResponse,
  type TranslatedResponseOptions,
} from "../../../service/server/translated_response.ts";
import { imported, needs } from "../../harness/needs.ts";
import { prefixed } from "../../harness/raw_http2.ts";

const json = await imported(() =>
  import("../../../service/server/json_response.ts")
);
const library = await imported(() =>
  import("../../../service/server/protobufjs.ts")
);

const SCHEMA = `
  syntax = "proto3";
  message Text { repeated string lines = 1; }
  service Texts { rpc Get(Text) returns (Text); }`;
const LINE = "x".repeat(1000);
const PIECE_BYTES = 32 * 1024;
const OK = ["grpc-status", "0"];
const UNAVAILABLE = ["grpc-status", "14", "grpc-message", "gone"];

/** A response whose JSON has just under a given size, and what its client gets. */
class Exchange {
  readonly chunks: Uint8Array[] = [];
  status: string | undefined;
  readonly writer;
  readonly #lines: readonly string[];
  #unwritten: Uint8Array;

  constructor(
    resources: NodeResources,
    jsonBytes: number,
    Writer: new (options: JsonWriterOptions) => FormatWriter =
      json.UnaryJsonWriter,
  ) {
    const { root } = library.protobufjs().parse(SCHEMA);
    const method = root.resolveAll().lookupService("Texts").methods["Get"]!;
    // Each line takes three more bytes for its quotes and its comma.
    const count = Math.floor(
      (jsonBytes - '{"lines":[]}'.length) / (LINE.length + 3),
    );
    const lines = this.#lines = Array(count).fill(LINE);
    this.#unwritten = prefixed(
      method.resolvedResponseType!.encode({ lines }).finish(),
    );
    const sender: Partial<Sender> = {
      output: resources.newOutput(),
      sendHeaders: (_, { constant }) =>
        this.status = headerOf(constant, ":status"),
      sendBody: (_, data) => this.chunks.push(data as Uint8Array),
    };
    const options = { method, sender, isHttp1: true } as JsonWriterOptions;
    this.writer = new Writer(options);
  }

  /** Writes the next piece of the message. Returns false if that was the last. */
  step(): boolean {
    this.writer.write(this.#unwritten.subarray(0, PIECE_BYTES));
    this.#unwritten = this.#unwritten.subarray(PIECE_BYTES);
    return this.#unwritten.length > 0;
  }

  /** Completes the response, checks its body, and returns the number of its chunks. */
  finish(): number {
    while (this.step());
    assertEquals(this.writer.end(OK), "complete");
    this.writer.release?.();
    const { lines } = JSON.parse(Buffer.concat(this.chunks).toString());
    assertEquals(lines, this.#lines);
    return this.chunks.length;
  }
}

needs(
  ["env"],
  "json response: is one chunk up to the limit, also on a small node",
  () => {
    const resources = new NodeResources(undefined, 64 * MIB);
    const bytesMax = LIMITS.gatewayChunkBytesMax;
    // Slow readers of other large responses have filled their budget.
    const { streamedBytes } = resources;
    streamedBytes.charge(streamedBytes.limit);
    assertEquals(new Exchange(resources, bytesMax).finish(), 1);
    assertGreater(new Exchange(resources, bytesMax + MIB).finish(), 1);
    assertEquals(resources.unsentBytes.used, streamedBytes.limit);
  },
);

needs(
  ["env"],
  "json response: many responses together hold no more than their budget",
  () => {
    const resources = new NodeResources(undefined, 64 * MIB);
    const all = Array.from({ length: 20 }, () => new Exchange(resources, MIB));
    const writtenBytes = 24 * PIECE_BYTES;
    for (let bytes = 0; bytes < writtenBytes; bytes += PIECE_BYTES) {
      for (const exchange of all) exchange.step();
    }
    const holding = all.filter(({ chunks }) => chunks.length === 0);
    assertGreater(holding.length, 0);
    assertLess(holding.length * writtenBytes, resources.heldBytes.limit);
    for (const exchange of all) exchange.finish();
    assertEquals(resources.unsentBytes.used, 0);
  },
);

needs(
  ["env"],
  "json response: a call that is cancelled gives back what it holds",
  () => {
    const resources = new NodeResources();
    const exchange = new Exchange(resources, MIB);
    while (exchange.step());
    assertGreater(resources.heldBytes.used, 0);
    const sender = { output: resources.newOutput() };
    const options = { writer: exchange.writer, sender };
    new TranslatedResponse(options as TranslatedResponseOptions).stop();
    assertEquals(resources.unsentBytes.used, 0);
  },
);

needs(
  ["env"],
  "json response: an error replaces what is held, and cuts off what was sent",
  () => {
    const resources = new NodeResources();
    const held = new Exchange(resources, MIB);
    while (held.step());
    assertEquals(held.writer.end(UNAVAILABLE), "complete");
    assertEquals(held.status, "503");
    assertEquals(JSON.parse(Buffer.concat(held.chunks).toString()).code, 14);

    const sent = new Exchange(resources, LIMITS.gatewayChunkBytesMax + MIB);
    while (sent.step());
    assertEquals(sent.writer.end(UNAVAILABLE), "cutOff");
  },
);

needs(
  ["env"],
  "json response: an error of a stream has its own line, or cuts off a line that was begun",
  () => {
    const streamOf = (bytes: number) =>
      new Exchange(new NodeResources(), bytes, json.StreamedJsonWriter);
    const fieldsOfLines = ({ chunks }: Exchange) =>
      Buffer.concat(chunks).toString().trimEnd().split("\n")
        .flatMap((line) => Object.keys(JSON.parse(line)));

    const unsent = streamOf(MIB);
    unsent.step();
    assertEquals(unsent.writer.end(UNAVAILABLE), "complete");
    assertEquals(fieldsOfLines(unsent), ["error"]);

    const whole = streamOf(9 * MIB);
    while (whole.step());
    assertEquals(whole.writer.end(UNAVAILABLE), "complete");
    assertEquals(fieldsOfLines(whole), ["result", "error"]);

    const begun = streamOf(9 * MIB);
    while (begun.chunks.length === 0) begun.step();
    assertEquals(begun.writer.end(UNAVAILABLE), "cutOff");
  },
);
