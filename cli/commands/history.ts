/**
 * The commands `history`, `diff` and `revert`, and the option `--at`.
 *
 * @module
 */

import { bold, dim, green, red, yellow } from "@std/fmt/colors";
import { shardKeyOfRange, shardOf } from "../../proto/formats/shard_key.ts";
import { counted, printable, shortened } from "../../base/text.ts";
import type { Client } from "../../client/client.ts";
import { toBytes, toRange } from "../../client/keys.ts";
import { keyAfter } from "../../client/keys.ts";
import type { Target } from "../../client/keys.ts";
import { bytesField, Entry, type EntryFields } from "../../client/result.ts";
import { type Arguments, EXIT, UsageError } from "../arguments.ts";
import { denoKvText } from "../denokv_text.ts";
import { call } from "./inspection.ts";
import {
  connectClient,
  type Invocation,
  mapShards,
  notFound,
  printResult,
} from "../invocation.ts";
import { entryJson } from "../json_lines.ts";
import { keyOf, selectsAll, targetOf } from "../selection.ts";
import { note } from "../terminal.ts";

/** How much of a value a line shows. `--json` prints all of it. */
const SHOWN_CHARACTERS = 60;

type WireEntry = Omit<EntryFields, "keyBytes"> & { readonly key: Uint8Array };
type Range = { start: Uint8Array; end: Uint8Array };

interface VersionPage {
  readonly versions: {
    revision: number;
    timeMs: number;
    entry: WireEntry | null;
  }[];
  readonly more: boolean;
}

interface Difference {
  readonly from: WireEntry | null;
  readonly to: WireEntry | null;
  readonly mayRevert: boolean;
}

/**
 * Connects to the database, or to its shard with all keys of the target.
 *
 * @throws {UsageError} if the keys are in several shards
 */
async function connectShard(args: Arguments, target: Target): Promise<Client> {
  await using client = await connectClient(args);
  const { shards, database } = await client.status();
  if (shards === 0) return await connectClient(args);
  const { start, end } = rangeOf(target);
  if (shardKeyOfRange(start, end) === null) {
    throw new UsageError(
      "Each shard has its own revisions, so this needs a prefix in one shard, such as ann/",
    );
  }
  return await connectClient(args, {
    shard: `${database}#${shardOf(start, shards)}`,
  });
}

/** The client and the revision for a read at a Unix time. */
export async function connectAt(
  args: Arguments,
  { target, timeMs }: { target: Target; timeMs: number },
): Promise<{ client: Client; revision: number }> {
  const client = await connectShard(args, target);
  try {
    return { client, revision: await locate(client, timeMs) };
  } catch (error) {
    await client.close();
    throw error;
  }
}

async function locate(client: Client, timeMs: number): Promise<number> {
  return (await call<{ revision: number }>(client, "History/Locate", {
    timeMs,
  })).revision;
}

function rangeOf(target: Target): Range {
  if (!("key" in target)) return toRange(target);
  const start = toBytes(target.key);
  return { start, end: keyAfter(start) };
}

/** `dkv history KEY`: prints the puts and deletes of a key, the newest first. */
export async function history(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const [text] = args.expect("KEY");
  const limit = args.number("limit", { min: 1 }) ?? Infinity;
  const key = toBytes(keyOf(text));
  await using client = await connectShard(args, { key });
  let count = 0;
  for (let next = 0, more = true; more && count < limit;) {
    const page = await call<VersionPage>(client, "History/Versions", {
      key,
      revision: next,
    });
    for (
      const { revision, timeMs, entry } of page.versions.slice(0, limit - count)
    ) {
      const time = timeMs === 0 ? undefined : new Date(timeMs).toISOString();
      const type = entry === null ? "delete" : "put";
      const change = entry === null
        ? red("del")
        : `${green("put")}\t${shown(entry)}`;
      await printResult(invocation, {
        json: { type, revision, time, ...jsonOf(entry) },
        text: `${dim(String(revision))}\t${time ?? "time unknown"}\t${change}`,
      });
      count++;
      next = revision - 1;
    }
    ({ more } = page);
  }
  return count > 0 ? EXIT.done : notFound(`The history has no key ${text}`);
}

/** `dkv diff KEYS --at TIME`: prints what has changed since then. */
export async function diff(invocation: Invocation): Promise<number> {
  let count = 0;
  await forEachPage<{ differences: Difference[] }>(
    invocation.args,
    "History/Diff",
    async (page) => {
      count += page.differences.length;
      for (const one of page.differences) {
        await printDifference(invocation, one);
      }
    },
  );
  return count > 0 ? EXIT.done : notFound("Nothing has changed");
}

function printDifference(
  invocation: Invocation,
  { from, to, mayRevert }: Difference,
): Promise<void> {
  const { key, value } = (from ?? to)!;
  const type = from === null ? "created" : to === null ? "deleted" : "changed";
  const paint = { created: green, deleted: red, changed: yellow }[type];
  const values = [from, to].flatMap((entry) => entry ? shown(entry) : []);
  const name = denoKvText(key, value)?.key ?? printable(key);
  return printResult(invocation, {
    json: {
      type,
      ...bytesField("key", key),
      from: jsonOf(from),
      to: jsonOf(to),
      mayRevert,
    },
    text: `${paint(type)}\t${bold(name)}\t${values.join(" -> ")}`,
  });
}

/** `dkv revert KEYS --at TIME`: undoes what `dkv diff` prints. */
export async function revert(invocation: Invocation): Promise<number> {
  const total = { reverted: 0, conflicts: 0, skipped: 0 };
  await forEachPage<typeof total>(invocation.args, "History/Revert", (page) => {
    total.reverted += page.reverted;
    total.conflicts += page.conflicts;
    total.skipped += page.skipped;
  });
  const { reverted, conflicts, skipped } = total;
  const parts = [
    `${counted(reverted, "key")} reverted`,
    conflicts > 0 && `${conflicts} left alone because of later changes`,
    skipped > 0 &&
    `${skipped} left alone because of a lease, a TTL or their size`,
  ];
  await printResult(invocation, {
    json: total,
    text: parts.filter(Boolean).join("; "),
  });
  return conflicts > 0 ? EXIT.notFound : EXIT.done;
}

async function forEachPage<Page>(
  args: Arguments,
  method: "History/Diff" | "History/Revert",
  take: (page: Page) => Promise<void> | void,
): Promise<void> {
  // Unlike for `del`, an empty prefix is allowed, because a revert can be reverted.
  const isAll = args.textOrEmpty("prefix") === "" && selectsAll(args);
  const target = isAll ? { prefix: "" } : targetOf(args);
  const atMs = args.moment("at");
  const untilMs = args.moment("until") ?? 0;
  let revision = args.number("revision", { min: 1 });
  if ([atMs, revision, args.flag("last")].filter(Boolean).length !== 1) {
    throw new UsageError(
      `${args.command} takes --at TIME, --revision N or --last`,
    );
  }
  const { start, end } = rangeOf(target);
  const revisionsOf = async (shard: Client) => ({
    fromRevision: revision ?? await locate(shard, atMs!),
    toRevision: await locate(shard, untilMs),
  });
  const run = async (shard: Client) => {
    const request = {
      ...await revisionsOf(shard),
      write: method === "History/Revert",
    };
    let next = start;
    do {
      const range = { start: next, end };
      const page = await call<Page & { next: Uint8Array }>(shard, method, {
        ...request,
        range,
      });
      await take(page);
      ({ next } = page);
    } while (next.length > 0);
  };
  if (atMs === undefined || shardKeyOfRange(start, end) !== null) {
    await using shard = await connectShard(args, target);
    if (args.flag("last")) {
      const last = await call<{ revision: number }>(
        shard,
        "History/LastChange",
        { range: { start, end } },
      );
      if (last.revision === 0) return;
      revision = last.revision - 1;
      // Repeating `--last` would undo the revert itself.
      note(`The moment before the last change is --revision ${revision}`);
    }
    return await run(shard);
  }
  await using client = await connectClient(args);
  // No shard changes unless all of them have that moment.
  await mapShards({ client, args }, revisionsOf);
  await mapShards({ client, args }, run);
}

function shown({ key, value }: WireEntry): string {
  return shortened(
    denoKvText(key, value)?.value ?? printable(value),
    SHOWN_CHARACTERS,
  );
}

function jsonOf(entry: WireEntry | null): object | null {
  return entry && entryJson(new Entry({ ...entry, keyBytes: entry.key }));
}
