/**
 * The commands `browse`, `locks` and `events`, and the calls that the client library has no methods for.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { format } from "@std/fmt/bytes";
import { deadlineOf, isDeadline } from "../../proto/formats/deadline.ts";
import { DkvError } from "../../base/errors.ts";
import type { LogEvent } from "../../base/log.ts";
import { ProtoCodec } from "../../base/proto_codec.ts";
import { schemaOf, withBigintLeases } from "../../base/proto_schema.ts";
import { formatCount, printable } from "../../base/text.ts";
import type { Client } from "../../client/client.ts";
import { toBytes } from "../../client/keys.ts";
import { bytesField } from "../../client/result.ts";
import type { TreeNode } from "../../store/browse.ts";
import PROTO from "../../proto/kvstore.proto" with { type: "text" };
import { type Arguments, EXIT, UsageError } from "../arguments.ts";
import {
  connectClient,
  type Invocation,
  mapShards,
  notFound,
  printResult,
} from "../invocation.ts";
import { denoKvText } from "../denokv_text.ts";
import { keyOf } from "../selection.ts";
import { pollMembers } from "./status.ts";
import { note, oneLine } from "../terminal.ts";

const MESSAGES = new ProtoCodec(
  schemaOf(PROTO, withBigintLeases),
  { unknownFields: "skip" },
);

/** Calls a method of `proto/kvstore.proto`. With `write`, an error says if the call may have had an effect. */
export async function call<Response>(
  client: Client,
  method: string,
  { write = false, ...fields }: { write?: boolean; [name: string]: unknown },
): Promise<Response> {
  const [, name] = method.split("/");
  return await client.request(
    {
      path: `/kvstore.v1.${method}`,
      kind: "unary",
      writeRequest: (writer, request: object) =>
        MESSAGES.write(writer, `${name}Request`, request),
      readResponse: (reader) =>
        MESSAGES.read<Response>(reader, `${name}Response`),
    },
    fields,
    { write },
  );
}

type WireNode = Omit<TreeNode, "key"> & { readonly key: Uint8Array };

/** `dkv browse [PREFIX]`: prints one level of the tree of keys. */
export async function browse(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const query = {
    prefix: prefixOf(args),
    search: Buffer.from(args.text("search") ?? ""),
    serializable: args.flag("serializable"),
  };
  await using client = await connectClient(args);
  let count = 0;
  await mapShards({ client, args }, async (shard) => {
    let page = { nodes: [] as WireNode[], next: new Uint8Array(0) };
    do {
      page = await call(shard, "KeyValue/Browse", {
        ...query,
        start: page.next,
      });
      count += page.nodes.length;
      for (const node of page.nodes) await printNode(invocation, node);
    } while (page.next.length > 0);
  });
  return count > 0 ? EXIT.done : EXIT.notFound;
}

function printNode(invocation: Invocation, node: WireNode): Promise<void> {
  const { key, lease, ...numbers } = node;
  const name = denoKvText(key, new Uint8Array(0))?.key ?? printable(key);
  const size = (node.isEstimate ? "~" : "") +
    format(node.bytes, { binary: true });
  const expiresAt = isDeadline(lease) ? new Date(deadlineOf(lease)) : undefined;
  const expiry = expiresAt ? `\texpires ${expiresAt.toISOString()}` : "";
  return printResult(invocation, {
    json: { ...bytesField("key", key), ...numbers, expiresAt },
    text: `${formatCount(node.keys).padStart(11)}${
      size.padStart(13)
    }  ${name}${expiry}`,
  });
}

interface LockList {
  readonly locks: {
    name: Uint8Array;
    candidates: { lease: bigint; revision: number }[];
  }[];
  readonly more: boolean;
}

/** `dkv locks [PREFIX]`: prints the holder and the waiters of each lock. */
export async function locks(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const prefix = prefixOf(args);
  await using client = await connectClient(args);
  const lists = await mapShards(
    { client, args },
    (shard) => call<LockList>(shard, "KeyValue/ListLocks", { prefix }),
  );
  const all = lists.flatMap(({ locks }) => locks);
  for (const { name, candidates } of all) {
    for (const [at, { lease, revision }] of candidates.entries()) {
      const state = at === 0 ? "holds" : "waits";
      await printResult(invocation, {
        json: {
          ...bytesField("name", name),
          state,
          lease: String(lease),
          revision,
        },
        text: `${
          printable(name)
        }\t${state}\tlease ${lease}\trevision ${revision}`,
      });
    }
  }
  if (lists.some(({ more }) => more)) {
    note(
      "dkv: This list is incomplete. Choose a longer prefix",
    );
  }
  return all.length > 0 ? EXIT.done : notFound("No lock is held");
}

function prefixOf(
  { command, positionals: [prefix = "", ...rest] }: Arguments,
): Uint8Array {
  if (rest.length > 0) throw new UsageError(`${command} takes one PREFIX`);
  return toBytes(keyOf(prefix));
}

/** `dkv events`: prints the recent log lines of all nodes, in order of time. */
export async function events(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  args.expect();
  const all: (LogEvent & { nodeId: string })[] = [];
  const rows = await pollMembers(args);
  for (const { address, status, error } of rows) {
    if (status === undefined) {
      note(`dkv: No events of ${address}: ${error}`);
      continue;
    }
    await using client = await connectClient(args, { endpoints: [address] });
    const { events } = await call<{ events: LogEvent[] }>(
      client,
      "Cluster/Activity",
      {},
    );
    all.push(...events.map((event) => ({ nodeId: status.nodeId, ...event })));
  }
  if (rows.every(({ status }) => status === undefined)) {
    throw new DkvError("UNREACHABLE", "No node has responded");
  }
  for (const event of all.sort((a, b) => a.timeMs - b.timeMs)) {
    const { timeMs, level, nodeId, text } = event;
    await printResult(invocation, {
      json: event,
      text: `${new Date(timeMs).toISOString()} ${level.padEnd(5)} ${nodeId} ${
        oneLine(text)
      }`,
    });
  }
  return EXIT.done;
}
