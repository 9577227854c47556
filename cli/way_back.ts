/**
 * Prints the _way back_ from a command that has changed many keys: the `dkv revert` command that
 * undoes it from the history, the old versions that the store keeps. All times come from the nodes,
 * because their clocks have stamped these versions, and the clock of this machine may be wrong.
 *
 * dkv never guesses where a mistake began: nothing in the store tells which writes of an erase, an
 * import or a program's loop belong together. A large delete is written in batches, so the printed
 * command names the times of the first and the last batch. The price: that command also restores
 * the keys that others have deleted in the same period. A moment is a whole millisecond, and a jump
 * of the clocks can make it ambiguous.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { DkvError } from "../base/errors.ts";
import type { Client, DeleteRangeOptions } from "../client/client.ts";
import { databaseOf } from "./connection.ts";
import { withDeleteProgress } from "./delete_progress.ts";
import type { ValuesOf } from "./flags.ts";
import { IDENTITY_FLAGS } from "./identity.ts";
import type { Invocation } from "./invocation.ts";
import { BOUNDS, type KEYS_FLAGS } from "./selection.ts";
import { note, shellWord } from "./terminal.ts";

/** The state at a time includes the writes of that millisecond, so later writes wait this long. */
const NEXT_MILLISECOND_MS = 2;

/** A delete of many keys, with the flags that select these keys. */
interface Deleting<Result> {
  readonly client: Client;
  readonly keys: Partial<ValuesOf<typeof KEYS_FLAGS>>;
  /** Default: the database of the command's flags. */
  readonly database?: string;
  /**
   * True for the erase of a tenant. An erased tenant takes no keys, so the revert needs `--reopen`.
   */
  readonly isErase?: boolean;
  run(options: DeleteRangeOptions): Promise<Result>;
}

/** Prints the `--at` with which a revert takes back the writes that follow this call. */
export async function noteMomentBefore(
  cli: Invocation,
  client: Client,
): Promise<void> {
  const at = new Date(await passedTimeMs(client)).toJSON();
  note(`The moment before this ${cli.name} is --at ${at}`);
}

/** Runs a delete with a progress bar, and prints the command that brings its keys back. */
export async function deleteWithWayBack<Result>(
  cli: Invocation,
  deleting: Deleting<Result>,
): Promise<Result> {
  const { client, run, isErase } = deleting;
  const calledMs = await passedTimeMs(client);
  let firstMs = Infinity;
  let lastMs = 0;
  const onBatch = (timeMs: number) => {
    firstMs = Math.min(firstMs, timeMs);
    lastMs = Math.max(lastMs, timeMs);
  };
  const noteRevert = (atMs: number, untilMs?: number) => {
    const period = {
      at: new Date(atMs),
      until: untilMs ? new Date(untilMs) : undefined,
    };
    const flags = revertFlags(cli, { ...deleting, ...period });
    note(
      `To get the keys back: dkv revert --deleted ${
        isErase ? "--reopen " : ""
      }${flags}`,
    );
  };
  try {
    const result = await withDeleteProgress(run, onBatch);
    if (lastMs > 0) noteRevert(firstMs - 1, lastMs);
    return result;
  } catch (error) {
    // A batch without a response has no known time. It may be the first of all, or the last.
    const mayHaveDeleted = lastMs > 0 ||
      (error instanceof DkvError && !error.noEffect);
    if (mayHaveDeleted) noteRevert(Math.min(calledMs, firstMs - 1));
    throw error;
  }
}

/** The keys and the period of a revert. It begins at a time or at a revision. */
interface Reverting extends Pick<Deleting<unknown>, "keys" | "database"> {
  readonly at: Date | number;
  readonly until: Date | undefined;
}

/** The flags of a `dkv revert` that reaches the same cluster and database as this command. */
export function revertFlags(
  cli: Invocation,
  { keys, database = databaseOf(cli) ?? "default", at, until }: Reverting,
): string {
  const { endpoints, user, certs } = cli.connecting(IDENTITY_FLAGS);
  return (keys.partial ? "--partial " : "") + flagsText({
    prefix: keys.prefix,
    ...Object.fromEntries(BOUNDS.map((name) => [name, keys[name]])),
    database,
    ...typeof at === "number" ? { revision: `${at}` } : { at: at.toJSON() },
    until: until?.toJSON(),
    ...{ endpoints, user, certs },
  });
}

/**
 * The cluster's Unix time. It resolves only when that millisecond has passed, so that the caller's
 * next writes have a later time.
 */
async function passedTimeMs(client: Client): Promise<number> {
  const { timeMs } = await client.status();
  await delay(NEXT_MILLISECOND_MS);
  return timeMs;
}

/** The flags that have a value, as a user types them into a shell. */
function flagsText(values: Record<string, string | undefined>): string {
  return Object.entries(values).flatMap(([name, value]) => {
    if (value === undefined) return [];
    // As a word of its own, such a value would be another flag.
    const separator = value.startsWith("-") ? "=" : " ";
    return `--${name}${separator}${shellWord(value)}`;
  }).join(" ");
}
