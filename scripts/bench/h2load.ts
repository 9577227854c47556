/**
 * Calls etcd's API with h2load, the load generator of nghttp2.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { DkvError } from "../../base/errors.ts";
import { ETCD_API, GrpcClient } from "../../tests/harness/grpc_client.ts";
import { tempDir } from "../../tests/harness/needs.ts";
import { outcomeOf } from "../../tests/harness/outcome.ts";

const CONNECTION_STREAMS_MAX = 16;

/** One request, which is sent again and again. */
export interface Load {
  readonly method: string;
  readonly request: object;
  readonly inFlight: number;
}

/** Sends a load for `forMs`, or else `count` times. Throws if a call fails. */
export async function h2load(
  address: string,
  { method, request, inFlight, forMs, count }: Load & {
    forMs?: number;
    count?: number;
  },
): Promise<{ calls: number; perSecond: number }> {
  using client = await GrpcClient.open(address, ETCD_API);
  await using folder = await tempDir();
  const [path, encode] = client.method(method);
  const body = `${folder.path}/body`;
  await Deno.writeFile(body, framed(encode(request)));
  const run = async (inFlight: number, end: string) => {
    const streams = Math.min(inFlight, CONNECTION_STREAMS_MAX);
    const { stdout } = await outcomeOf([
      ...["-H", "content-type: application/grpc", "-H", "te: trailers"],
      ...["-t1", `-c${inFlight / streams}`, `-m${streams}`, end],
      ...["-d", body, `http://${address}${path}`],
    ], { command: "h2load" });
    return resultOf(stdout);
  };
  const one = await run(1, "-n1");
  const end = forMs === undefined ? `-n${count}` : `-D${Math.ceil(forMs)}ms`;
  const all = await run(inFlight, end);
  // h2load doesn't read the gRPC status. A failed call has no response message, so failures show
  // as missing bytes. The responses don't shrink, because revisions only grow.
  if (one.bytes > 0 && all.bytes >= all.calls * one.bytes) return all;
  throw new DkvError("INTERNAL", `Some calls of ${method} failed`);
}

/** Returns a gRPC message with its prefix: a flag for compression, and the length. */
function framed(message: Uint8Array): Uint8Array {
  const bytes = Buffer.concat([Buffer.alloc(5), message]);
  bytes.writeUint32BE(message.length, 1);
  return bytes;
}

/** Parses the output of h2load. `bytes` is the size of all responses. Throws if requests failed. */
function resultOf(output: string) {
  const [, perSecond = 0, calls = 0, bytes] = output.match(
    /, ([\d.]+) req\/s.* (\d+) succeeded, 0 failed, 0 errored.*\((\d+)\) data/s,
  )?.map(Number) ?? [];
  if (bytes !== undefined) return { calls, perSecond, bytes };
  throw new DkvError("INTERNAL", `h2load failed:\n${output}`);
}
