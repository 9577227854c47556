/**
 * The path by which requests name a queue: any prefix, followed by `queue:NAME/`. A queue has the
 * permissions and the shard of the keys that begin with its path.
 *
 * @module
 */

/** The name of the only queue of a Deno KV database. */
export const DENO_KV_QUEUE = "denokv";
/**
 * The byte between the prefix of a Deno KV database and the rest of its queue's path, as latin1. No
 * key of Deno KV begins with this byte, so the queue can't collide with an entry. The path still
 * begins with the prefix, so a permission for the database covers the queue.
 */
export const DENO_KV_QUEUES = "\xff";

/** Where a message can be until it is completed, in the order in which tables show the counts. */
export const MESSAGE_STATES = [
  "ready",
  "delayed",
  "running",
  "dead",
  "blocked",
] as const;

/** Also the state of the completed messages, which a queue has only if it is set to keep them. */
export const ALL_MESSAGE_STATES = [...MESSAGE_STATES, "completed"] as const;

/** The end of the path of the queue with this name. */
export function queuePath(name: string): string {
  return `queue:${name}/`;
}

/** The path of the queue of a Deno KV database. Both are latin1. */
export function denoKvQueuePath(database: string): string {
  return `denokv/${database}/${DENO_KV_QUEUES}${queuePath(DENO_KV_QUEUE)}`;
}

/** Reverses {@linkcode denoKvQueuePath}; null for any other queue. */
export function denoKvDatabaseOf(path: string): string | null {
  const [, database = ""] = path.split("/", 2);
  return path === denoKvQueuePath(database) ? database : null;
}

/** Splits `PREFIXqueue:NAME/` into its prefix and name; null if `path` doesn't have that form. */
export function queuePartsOf(
  path: string,
): { prefix: string; name: string } | null {
  const at = path.indexOf("queue:", path.lastIndexOf("/", path.length - 2) + 1);
  const name = path.slice(at + "queue:".length, -1);
  const isPath = at >= 0 && name !== "" && path.endsWith("/");
  return isPath ? { prefix: path.slice(0, at), name } : null;
}

/** The parts of a queue's path as people see and type them: without {@linkcode DENO_KV_QUEUES}. */
export function shownQueue(path: string): { prefix: string; name: string } {
  const { prefix = "", name = path } = queuePartsOf(path) ?? {};
  const isDenoKv = name === DENO_KV_QUEUE && prefix.endsWith(DENO_KV_QUEUES);
  return { prefix: isDenoKv ? prefix.slice(0, -1) : prefix, name };
}
