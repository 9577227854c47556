/**
 * The commands `put`, `get`, `ttl`, `expire`, `incr`, `del`, `list` and `watch`.
 *
 * @module
 */

import { bold, dim, green, red } from "@std/fmt/colors";
import {
  type Arguments,
  CommandError,
  EXIT,
  parseDurationMs,
  parseInt64,
  UsageError,
} from "../arguments.ts";
import type { Change, Client, Entry, Key } from "../../client/client.ts";
import { LIMITS } from "../../base/limits.ts";
import { assert, DkvError, hasCode } from "../../base/errors.ts";
import {
  connectClient,
  type Invocation,
  mapShards,
  notFound,
  printResult,
} from "../invocation.ts";
import { denoKvText } from "../denokv_text.ts";
import { changeJson, entryJson } from "../json_lines.ts";
import { note, StopSignals, terminalColumns } from "../terminal.ts";
import { printable, shortened } from "../../base/text.ts";
import type { Target } from "../../client/keys.ts";
import {
  keyOf,
  listedKeys,
  readOptions,
  selectsAll,
  targetOf,
} from "../selection.ts";
import { joinBytes } from "../../base/bytes.ts";

const TAB = new Uint8Array([0x09]);
const NEWLINE = new Uint8Array([0x0a]);
const TAB_COLUMNS = 8;
/** `dkv list` shows at least this much of a value, even if the line doesn't fit in the terminal. */
const VALUE_COLUMNS_MIN = 20;

/** `dkv put KEY VALUE`, `dkv put KEY -`, `dkv put KEY --file FILE`. */
export async function put(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const file = args.text("file");
  const lease = args.lease("lease");
  const ttlMs = args.duration("ttl");
  const [key, given] = file === undefined
    ? args.expect("KEY", "VALUE")
    : [...args.expect("KEY"), undefined] as const;
  // After `--`, a dash is the value itself.
  const isStdin = file === "-" || given === "-" && args.afterDashes === null;
  const value = isStdin
    ? await readAll(Deno.stdin.readable, "standard input")
    : file !== undefined
    ? await readFile(file)
    : given ?? "";
  await using client = await connectClient(args);
  const { revision, version } = await client.put(key, value, {
    ...(lease === undefined ? {} : { lease }),
    ...(ttlMs === undefined ? {} : { ttlMs }),
  });
  await printResult(invocation, {
    json: { revision, version },
    text: `revision ${revision}, version ${version}`,
  });
  return EXIT.done;
}

async function readFile(path: string): Promise<Uint8Array> {
  const { readable } = await openFile(path);
  return await readAll(readable, path);
}

/**
 * Opens a file for reading.
 *
 * @throws {CommandError} if it doesn't exist or is a directory.
 */
export async function openFile(path: string): Promise<Deno.FsFile> {
  let file: Deno.FsFile;
  try {
    file = await Deno.open(path);
  } catch (error) {
    if (error instanceof Deno.errors.NotFound) {
      throw new CommandError(`File not found: ${path}`);
    }
    throw error;
  }
  // Opening a directory succeeds; only reading it would fail.
  if (!(await file.stat()).isDirectory) return file;
  file.close();
  throw new CommandError(`${path} is a directory`);
}

async function readAll(
  stream: ReadableStream<Uint8Array<ArrayBuffer>>,
  name: string,
): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  let length = 0;
  for await (const chunk of stream) {
    chunks.push(chunk);
    length += chunk.length;
    if (length > LIMITS.commandBytesMax) {
      const text = `more than ${LIMITS.commandBytesMax} bytes in ${name}`;
      throw new DkvError("VALUE_TOO_LARGE", `Value is too large: ${text}`);
    }
  }
  return joinBytes(chunks);
}

/** `dkv get KEY`: prints the value, escaped for a terminal and unchanged for anything else. */
export async function get(invocation: Invocation): Promise<number> {
  const { args, out } = invocation;
  const [key] = args.expect("KEY");
  const target = { key: keyOf(key) };
  const reader = await connectReader(args, target);
  await using client = reader.client;
  const entry = await client.get(target.key, reader.options);
  if (entry === null) return notFound(`Key not found: ${key}`);
  const text = out.isTerminal
    ? denoKvText(entry.keyBytes, entry.value)?.value ??
      printable(entry.value, { lines: true })
    : entry.value;
  await printResult(invocation, { json: entryJson(entry), text });
  return EXIT.done;
}

/** A client and its options for `--at`, `--revision` and `--serializable`. */
async function connectReader(args: Arguments, target: Target) {
  const options = readOptions(args);
  const timeMs = args.moment("at");
  if (timeMs === undefined) {
    return { client: await connectClient(args), options };
  }
  if (options.revision !== undefined) {
    throw new UsageError("--at and --revision exclude each other");
  }
  const { connectAt } = await import("./history.ts");
  const { client, revision } = await connectAt(args, { target, timeMs });
  return { client, options: { ...options, revision } };
}

/** `dkv ttl KEY`: prints the time until a key expires. */
export async function ttl(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const [key] = args.expect("KEY");
  await using client = await connectClient(args);
  const leftMs = await client.ttl(key);
  if (leftMs === null) return notFound(`Key not found: ${key}`);
  await printResult(invocation, {
    json: { remainingMs: leftMs === Infinity ? null : leftMs },
    text: leftMs === Infinity ? "does not expire" : `${leftMs} ms left`,
  });
  return EXIT.done;
}

/** `dkv expire KEY TIME`, `dkv expire KEY never`. */
export async function expire(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const [key, time] = args.expect("KEY", "TIME");
  const ttlMs = time === "never" ? null : parseDurationMs(time, "expire");
  await using client = await connectClient(args);
  if (!await client.expire(key, ttlMs)) {
    return notFound(`Key not found: ${key}`);
  }
  await printResult(invocation, {
    json: { remainingMs: ttlMs },
    text: ttlMs === null ? "does not expire" : `${ttlMs} ms left`,
  });
  return EXIT.done;
}

/** `dkv del KEY`, `--prefix P`, or `--from KEY --to KEY`. */
export async function del(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const target = targetOf(args);
  await using client = await connectClient(args);
  const { revision, deleted } = await client.delete(
    "key" in target ? target.key : target,
  );
  const keys = deleted === 1 ? "key" : "keys";
  await printResult(invocation, {
    json: { revision, deleted },
    text: `${deleted} ${keys} deleted${
      revision ? `, revision ${revision}` : ""
    }`,
  });
  if (deleted > 0) return EXIT.done;
  if ("key" in target) await suggestPrefix(client, target.key);
  return EXIT.notFound;
}

/** `dkv compact`: deletes the history of all keys. */
export async function compact(invocation: Invocation): Promise<number> {
  invocation.args.expect();
  await using client = await connectClient(invocation.args);
  const revisions = await mapShards(
    { client, args: invocation.args },
    compactAll,
  );
  const [revision] = revisions;
  await printResult(
    invocation,
    revisions.length === 1
      ? {
        json: { revision },
        text: `old versions before revision ${revision} deleted`,
      }
      : {
        json: { revisions },
        text: `old versions deleted in ${revisions.length} shards`,
      },
  );
  return EXIT.done;
}

/** Returns the current revision. */
async function compactAll(client: Client): Promise<number> {
  // Unlike the status of a node, which may be behind, a transaction has the current revision.
  const read = { type: "get", key: "any" } as const;
  const { revision } = await client.transact({ then: [read] });
  try {
    await client.compact(revision);
  } catch (error) {
    // Nothing has changed since the last time.
    if (!hasCode(error, "REVISION_COMPACTED")) throw error;
  }
  return revision;
}

/** Mentions `--prefix` if a key doesn't exist, but looks like the prefix of others. */
async function suggestPrefix(client: Client, key: Key): Promise<void> {
  if (typeof key !== "string") return;
  const options = { prefix: key, limit: 1, keysOnly: true, serializable: true };
  let first: Entry | undefined;
  try {
    [first] = await Array.fromAsync(client.list(options));
  } catch (error) {
    // The hint isn't worth failing the command.
    if (error instanceof DkvError) return;
    throw error;
  }
  if (first?.key === key || first === undefined && !key.endsWith("/")) return;
  note(
    `dkv: There is no key ${key}. For all keys that start with it, use --prefix ${key}`,
  );
}

/** `dkv list [PREFIX]`: prints one line per key, sorted. */
export async function list(invocation: Invocation): Promise<number> {
  const { args, out } = invocation;
  const limit = args.number("limit");
  const keysOnly = args.flag("keys-only");
  const keys = listedKeys(args);
  const reader = await connectReader(args, keys);
  await using client = reader.client;
  const options = {
    ...keys,
    ...reader.options,
    keysOnly,
    reverse: args.flag("reverse"),
    ...(limit === undefined ? {} : { limit }),
  };
  const columns = terminalColumns();
  let count = 0;
  for await (const entry of client.list(options)) {
    count++;
    if (args.flag("json")) {
      await out.line(JSON.stringify(entryJson(entry, { keysOnly })));
    } else await printEntry(invocation, { entry, keysOnly, columns });
  }
  return count > 0 ? EXIT.done : EXIT.notFound;
}

async function printEntry(
  { out }: Invocation,
  { entry, keysOnly, columns }: {
    entry: Entry;
    keysOnly: boolean;
    columns: number;
  },
): Promise<void> {
  if (out.isTerminal) {
    const denoKv = denoKvText(entry.keyBytes, entry.value);
    const key = denoKv?.key ?? printable(entry.keyBytes);
    if (keysOnly) return await out.line(bold(key));
    const value = denoKv?.value ?? printable(entry.value);
    const valueAt = key.length + TAB_COLUMNS - key.length % TAB_COLUMNS;
    const left = Math.max(columns - valueAt, VALUE_COLUMNS_MIN);
    return await out.line(`${bold(key)}\t${shortened(value, left)}`);
  }
  await out.write(entry.keyBytes);
  if (!keysOnly) {
    await out.write(TAB);
    await out.write(entry.value);
  }
  await out.write(NEWLINE);
}

/** `dkv watch [KEY]`: prints changes until Ctrl-C, or until `--limit` is reached. */
export async function watch(invocation: Invocation): Promise<number> {
  const { args, out } = invocation;
  const target = selectsAll(args) ? { prefix: "" } : targetOf(args);
  const from = args.number("revision");
  const limit = args.number("limit", { min: 1 }) ?? Infinity;
  using stop = new StopSignals();
  await using client = await connectClient(args, { stop });
  const changes = client.watch({
    ...target,
    ...(from === undefined ? {} : { from }),
  });
  stop.onSignal(() => void changes.return());
  if ("key" in target && from === undefined) {
    await suggestPrefix(client, target.key);
  }
  let count = 0;
  for await (const change of changes) {
    const text = changeText(change, invocation);
    await printResult(invocation, { json: changeJson(change), text });
    await out.flush();
    if (++count >= limit) break;
  }
  return EXIT.done;
}

function changeText(
  { type, revision, keyBytes, entry }: Change,
  { out }: Invocation,
): string {
  const label = type === "put" ? green("put") : red("del");
  const text = (bytes: Uint8Array) =>
    out.isTerminal ? printable(bytes) : new TextDecoder().decode(bytes);
  const value = entry === null ? "" : `\t${text(entry.value)}`;
  return `${dim(String(revision))}\t${label}\t${bold(text(keyBytes))}${value}`;
}

/** `dkv incr KEY [NUMBER]`: adds to a stored number and prints the result. */
export async function incr(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const [key, text = "1", ...rest] = [
    ...args.positionals,
    ...args.afterDashes ?? [],
  ];
  if (key === "") throw new UsageError("KEY is empty");
  if (key === undefined || rest.length > 0) {
    throw new UsageError("incr takes KEY and an optional NUMBER");
  }
  const operand = parseInt64(text);
  if (operand === null) {
    throw new UsageError(
      `incr takes a 64-bit integer, not ${text || "an empty value"}`,
    );
  }
  const ttlMs = args.duration("ttl");
  await using client = await connectClient(args);
  const { revision, results: [result] } = await client.atomic()
    .increment(key, {
      by: operand,
      ...(ttlMs === undefined ? {} : { ttlMs }),
    }).commit();
  assert(
    result?.type === "modify",
    `Unexpected result of an increment: ${result?.type}`,
  );
  const { version } = result;
  const value = new TextDecoder().decode(result.value);
  await printResult(invocation, {
    json: { value, revision, version },
    text: value,
  });
  return EXIT.done;
}
