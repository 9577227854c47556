/**
 * `dkv backup`: saves a running cluster or stopped nodes, follows a cluster, and verifies backups.
 *
 * @module
 */

import { CLUSTER_METHODS } from "../../proto/generated/kvstore_client.ts";
import { format as formatBytes } from "@std/fmt/bytes";
import { existsSync, statSync } from "node:fs";
import { Archive } from "../../cluster/backup/archive.ts";
import { isBolt } from "../../cluster/backup/bbolt.ts";
import { follow } from "../../cluster/backup/follower.ts";
import { formatTime } from "../../cluster/backup/frame.ts";
import {
  type BackupRequest,
  decodeBackupResponse,
  encodeBackupRequest,
  FULL_BACKUP,
} from "../../cluster/backup/request.ts";
import {
  copyBackup,
  saveBackup,
  type Saved,
} from "../../cluster/backup/save.ts";
import { DkvError } from "../../base/errors.ts";
import { parentDirectory } from "../../base/files.ts";
import type { ClientCall } from "../../client/channel.ts";
import type { Client } from "../../client/client.ts";
import { type Endpoint, isTransient } from "../../client/endpoints.ts";
import { CommandError, EXIT, UsageError } from "../arguments.ts";
import { connectClient, type Invocation, printResult } from "../invocation.ts";
import { note, ProgressBar, StopSignals, table } from "../terminal.ts";
import { counted, formatCount } from "../../base/text.ts";

const RETAIN_MS = 24 * 3_600_000;
/** Responses that may wait for the disk. Each has about 256 KiB. */
const QUEUED_RESPONSES = 8;

/** `dkv backup`. */
export async function backup(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const given = args.givenOptions;
  const modes = given.filter((name) => /^(verify|data|follow)$/.test(name));
  if (modes.length > 1) {
    throw new UsageError(`--${modes.join(" and --")} exclude each other`);
  }
  if (given.includes("retain") && !args.flag("follow")) {
    throw new UsageError("--retain needs --follow");
  }
  if (args.flag("verify")) return await verify(invocation);
  using stop = new StopSignals();
  if (args.flag("follow")) return await followCluster(invocation, stop);
  if (given.includes("data")) return await saveDirectories(invocation, stop);
  const [path] = args.expect("FILE");
  checkTarget(path, invocation);
  await using client = await connectClient(args, { stop });
  const chunks = fetchBackup(client, {
    request: FULL_BACKUP,
    signal: stop.abortSignal,
  });
  await save(chunks, { ...invocation, path });
  return EXIT.done;
}

function checkTarget(path: string, { out }: Invocation): void {
  if (path === "-" && out.isTerminal) {
    throw new UsageError("A backup is binary: name a FILE, or use a pipe");
  }
  const folder = parentDirectory(path);
  if (path !== "-" && !existsSync(folder)) {
    throw new UsageError(
      `Cannot write ${path}: there is no directory ${folder}`,
    );
  }
  // Renaming would replace a device or a named pipe.
  if (
    path !== "-" &&
    statSync(path, { throwIfNoEntry: false })?.isFile() === false
  ) {
    throw new UsageError(
      `${path} is not a regular file: use --follow for a directory, and - for a pipe`,
    );
  }
}

async function save(
  chunks: AsyncIterable<Uint8Array>,
  { path, ...invocation }: Invocation & { path: string },
): Promise<Saved> {
  const bar = new ProgressBar("saving");
  const onProgress = bar.update.bind(bar);
  const saving = path === "-"
    ? copyBackup(chunks, { sink: Deno.stdout, onProgress })
    : saveBackup(chunks, { path, onProgress });
  const saved = await saving.catch((error) => {
    bar.end();
    // Other commands succeed in this case, as in `dkv list | head`.
    if (!(error instanceof Deno.errors.BrokenPipe)) throw error;
    throw new CommandError("The pipe was closed before the end of the backup");
  });
  const { sections, warnings, bytes } = saved;
  const keys = sections.reduce((sum, { keys }) => sum + keys, 0);
  const databases =
    new Set(sections.map(({ name }) => name.split("#")[0])).size;
  const text =
    `Saved ${counted(databases, "database")} with ${counted(keys, "key")}, ` +
    `${formatBytes(bytes)}, in ${
      bar.end().toFixed(1)
    } s. Each database or shard is consistent by itself.`;
  for (const warning of warnings) note(`warning: ${warning}`);
  if (path === "-") note(text);
  else {await printResult(invocation, {
      text,
      json: { databases, keys, bytes, warnings },
    });}
  return saved;
}

async function saveDirectories(
  invocation: Invocation,
  stop: StopSignals,
): Promise<number> {
  const { args } = invocation;
  const [path, ...more] = args.positionals;
  if (!path) throw new UsageError("backup takes FILE");
  checkTarget(path, invocation);
  // Imported dynamically: the other modes don't need the store.
  const { offlineBackup } = await import("../../cluster/backup/offline.ts");
  // Next to the backup, because the system's temporary directory is often small.
  using scratch = scratchDirectory(
    path === "-" ? {} : { dir: parentDirectory(path) },
  );
  async function* chunks() {
    const directories = [...args.list("data"), ...more];
    for await (const chunk of offlineBackup(directories, scratch.path)) {
      stop.abortSignal.throwIfAborted();
      yield chunk;
    }
  }
  const { missing } = await save(chunks(), { ...invocation, path });
  if (missing.length === 0) return EXIT.done;
  const names = missing.map(({ name }) => name).join(", ");
  throw new DkvError(
    "BACKUP_INCOMPLETE",
    `The backup lacks ${names}. Everything else in it can be restored`,
  );
}

async function followCluster(
  { args }: Invocation,
  stop: StopSignals,
): Promise<number> {
  const [directory] = args.expect("DIR");
  if (directory === "-") throw new UsageError("--follow takes a directory");
  const retainMs = args.duration("retain") ?? RETAIN_MS;
  if (retainMs < 1000) throw new UsageError("--retain takes at least 1s");
  await using client = await connectClient(args, { stop });
  await follow(directory, {
    retainMs,
    fetch: (request, signal) => fetchBackup(client, { request, signal }),
    isTransient,
    log: (text) => note(`${formatTime(Date.now())} ${text}`),
    signal: stop.abortSignal,
  });
  return EXIT.done;
}

async function verify(invocation: Invocation): Promise<number> {
  using file = await seekable(invocation.args.expect("FILE")[0]);
  const { path } = file;
  const { backupOf, describePeriods, openBackup } = await import(
    "../../cluster/backup/open.ts"
  );
  const bar = new ProgressBar("verifying");
  const archive = isBolt(path)
    ? null
    : await Archive.read(path, bar.update.bind(bar)).finally(() => bar.end());
  const { clusterId, wallTimeMs, warnings, ...contents } =
    await (archive === null ? openBackup(path) : backupOf(archive));
  const isFollowed = archive !== null && Deno.statSync(path).isDirectory;
  const groups = contents.databases.flatMap(({ name, isSharded, groups }) =>
    groups.map(({ id, keys, revision }, shard) => ({
      name: isSharded ? `${name}#${shard}` : name,
      keys,
      revision,
      ...isFollowed && { restorable: describePeriods(archive, id) },
    }))
  );
  const current = contents.databases.flatMap(({ groups }) =>
    groups.map(({ id }) => id)
  );
  for (const [id, sections] of isFollowed ? archive.sections : []) {
    if (current.includes(id)) continue;
    const { name, keys, end: { revision } } = sections.at(-1)!;
    const restorable = `${describePeriods(archive!, id)}, then deleted`;
    groups.push({ name, keys, revision, restorable });
  }
  const users = contents.users.filter(({ kind }) => kind === "user").length;
  const roles = contents.users.length - users;
  const time = formatTime(wallTimeMs);
  const text = [
    `Intact backup of ${time}, with ${counted(users, "user")} and ${
      counted(roles, "role")
    }`,
    ...table(
      ["DATABASE", "KEYS", "REVISION", ...isFollowed ? ["RESTORABLE"] : []],
      groups.map((
        { name, keys, revision, restorable = "" },
      ) => [name, formatCount(keys), String(revision), restorable]),
    ),
    ...warnings.map((warning) => `warning: ${warning}`),
  ].join("\n");
  const json = { clusterId, time, users, roles, groups, warnings };
  await printResult(invocation, { text, json });
  return EXIT.done;
}

interface Fetch {
  readonly request: BackupRequest;
  readonly signal?: AbortSignal | undefined;
}

/** The bytes of a backup. It tries other nodes until one begins to respond. */
export async function* fetchBackup(
  client: Client,
  { request, signal }: Fetch,
): AsyncGenerator<Uint8Array> {
  // A full backup spares the leader. Incremental ones stay with one node, which keeps rows for them.
  const spread = request.cursors.size === 0;
  const responses = await client.retry(
    (endpoint) => startCall(endpoint, { request, signal }),
    { signal, spread },
  );
  for await (const response of responses) yield decodeBackupResponse(response);
}

/** Resolves with the first response. The node then sends only as fast as the stream is read. */
function startCall(
  endpoint: Endpoint,
  { request, signal }: Fetch,
): Promise<ReadableStream<Uint8Array>> {
  const started = Promise.withResolvers<ReadableStream<Uint8Array>>();
  let call: ClientCall;
  const responses: ReadableStream<Uint8Array> = new ReadableStream({
    start(queue) {
      call = endpoint.open(CLUSTER_METHODS.Backup, {
        onMessage(message) {
          queue.enqueue(message);
          if (queue.desiredSize! <= 0) call.pause();
          started.resolve(responses);
        },
        onEnd(error) {
          if (error === null) {
            queue.close();
            return started.resolve(responses);
          }
          queue.error(signal?.aborted ? signal.reason : error);
          started.reject(error);
        },
      }, { signal });
      call.send(encodeBackupRequest(request));
      call.end();
    },
    pull: () => call.resume(),
    cancel: () => call.cancel(),
  }, { highWaterMark: QUEUED_RESPONSES });
  return started.promise;
}

/** The path itself, or for `-` that of a temporary copy of standard input. */
export async function seekable(
  path: string,
): Promise<{ path: string } & Disposable> {
  using stack = new DisposableStack();
  if (path === "-") {
    path = `${stack.use(scratchDirectory({})).path}/standard-input`;
    await Deno.writeFile(path, Deno.stdin.readable);
  }
  return Object.assign(stack.move(), { path });
}

/** A directory that only this user can read. */
export function scratchDirectory(options: Deno.MakeTempOptions) {
  const path = Deno.makeTempDirSync({ prefix: "dkv-backup-", ...options });
  return {
    path,
    [Symbol.dispose]: () => Deno.removeSync(path, { recursive: true }),
  };
}
