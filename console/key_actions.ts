/**
 * The changes that the console's page Keys offers for a key, or for a folder: the keys with a
 * prefix. Each is an `Action`, which the dialog of `action.ts` confirms and runs.
 *
 * @module
 */

import { fromLatin1 } from "../base/encoding/latin1.ts";
import { counted } from "../base/encoding/text.ts";
import type { DatabaseInfo } from "../client/databases/databases.ts";
import { LowLevel, type Transaction } from "../client/low_level.ts";
import { parseEntryKey } from "../proto/formats/denokv_keys.ts";
import { denoKvParts, folderRange } from "../proto/formats/folder.ts";
import {
  type Action,
  type ActionContext,
  Notice,
  type Progress,
  UNTYPABLE,
} from "./action.ts";
import { type Bytes, keyRange, keysIn, node, type ShownEntry } from "./api.ts";
import {
  commandText,
  keyOf,
  keyText,
  keyWord,
  lineOf,
  txnKeyWord,
  txnWord,
  utf8BytesOf,
} from "./display.ts";
import { BATCH_TIMEOUT_MS } from "./last_change.ts";
import { selectionHref } from "./location.ts";
import type { Answers, FormQuestion } from "./questions.ts";
import { ALL_KEYS } from "./rights.ts";
import { msOf } from "./units.ts";
import { type PageProps, tags } from "./view.ts";
import { beginPeriod, finishedView, wayBackOfDelete } from "./way_back.ts";

const TTL: FormQuestion = {
  name: "TTL in seconds",
  kind: "number",
  isOptional: true,
};

/** The option for a typed TTL, which may be empty. */
function ttlOption(seconds: string): { ttlMs?: number } {
  return seconds === "" ? {} : { ttlMs: msOf(seconds, "The TTL") };
}

/**
 * The key for a name that the user has typed. Only a value of Deno KV may get a key of Deno KV, and
 * only in the form that the pages show. Any other such key would be unreadable for programs, and
 * could have the same title as a real key.
 */
function newKeyOf(name: string, { isDenoKv }: { isDenoKv: boolean }): Bytes {
  const key = utf8BytesOf(name);
  if (parseEntryKey(key) === null) return key;
  if (!isDenoKv) {
    throw new Error(
      "This name belongs to Deno KV, whose values the console can't create. Write the key with a program that uses Deno KV.",
    );
  }
  // `keyOf` encodes a name in the form that the pages show, and returns any other name unchanged.
  const parsed = keyOf(name)!;
  if (parsed !== key) return parsed;
  throw new Error(
    'Write a key of Deno KV like this: denokv/default/["users", 1]',
  );
}

/** Throws an error with the text `refusal` unless the comparisons hold. */
async function writeIf(
  transaction: Transaction,
  { database, refusal }: { database: string; refusal: string },
): Promise<void> {
  const store = new LowLevel(await node.client(database));
  if (!(await store.transact(transaction)).succeeded) throw new Error(refusal);
}

/** {@linkcode newKeyOf} as a word of `dkv txn`. A name that the dialog refuses gets no command. */
function newKeyWord(name: string, options: { isDenoKv: boolean }): string {
  try {
    return txnKeyWord(newKeyOf(name, options));
  } catch {
    return UNTYPABLE;
  }
}

/**
 * The command that creates a key. It is a transaction, because `dkv put` would replace an existing
 * key, which the dialog refuses.
 */
function createCommand(answer: Answers, database: string): string {
  const key = newKeyWord(answer("Key"), { isDenoKv: false });
  const value = txnWord(utf8BytesOf(answer("Value")));
  const ttl = answer(TTL.name) && ` --ttl ${answer(TTL.name)}s`;
  return commandText("txn", [], {
    if: `missing(${key})`,
    then: `put ${key} ${value}${ttl}`,
    database,
  });
}

export function createAction(database: DatabaseInfo, prefix: Bytes): Action {
  const shown = lineOf(prefix);
  return {
    title: "New key",
    verb: "Create",
    needs: { database: database.name, some: ALL_KEYS },
    questions: [
      { name: "Key", value: utf8BytesOf(shown) === prefix ? shown : "" },
      { name: "Value", kind: "lines", isOptional: true },
      TTL,
    ],
    command: (answer) => createCommand(answer, database.name),
    async run(answer) {
      const name = newKeyOf(answer("Key"), { isDenoKv: false });
      const [key, value] = [fromLatin1(name), answer("Value")];
      await writeIf({
        compares: [{ key, version: 0 }],
        then: [{ type: "put", key, value, ...ttlOption(answer(TTL.name)) }],
      }, {
        database: database.name,
        refusal: "This key already exists. Select it to edit its value.",
      });
      location.assign(selectionHref("key", name));
    },
  };
}

const CHANGED =
  "Somebody has changed this key since you opened this dialog, so your change was not made. Close the dialog, check the key, and try again.";

/** The command for an operation on a key. Like the dialog, it spares a key that has changed. */
function commandIfUnchanged(
  { key, modRevision, database }: ShownEntry & { database: string },
  operation: (keyWord: string) => string,
): string {
  const word = txnKeyWord(key);
  return commandText("txn", [], {
    if: `modRevision(${word}) = ${modRevision}`,
    then: operation(word),
    database,
  });
}

export function expireAction(entry: ShownEntry, database: string): Action {
  const { key, modRevision } = entry;
  return {
    title: "Change the TTL",
    verb: "Change",
    needs: { database, all: keyRange(key) },
    about:
      "The key is deleted this many seconds from now. This replaces its current TTL or lease. If you leave the field empty, the key never expires.",
    questions: [TTL],
    command(answer) {
      const time = answer(TTL.name) ? `${answer(TTL.name)}s` : "never";
      return commandIfUnchanged(
        { ...entry, database },
        (word) => `expire ${word} ${time}`,
      );
    },
    run(answer) {
      const expiry = { lease: 0n, ...ttlOption(answer(TTL.name)) };
      return writeIf(
        {
          compares: [{ key: fromLatin1(key), modRevision }],
          then: [{
            type: "modify",
            function: "keep",
            key: fromLatin1(key),
            ...expiry,
          }],
        },
        { database, refusal: CHANGED },
      );
    },
  };
}

/** The rename fails if the new key exists or is in another shard. */
export function renameAction(
  { key, modRevision }: ShownEntry,
  database: string,
): Action {
  const name = "New name";
  const isDenoKv = denoKvParts(key).length > 0;
  return {
    title: "Rename this key",
    verb: "Rename",
    needs: { database, all: keyRange(key) },
    about:
      "The key keeps its value, and its TTL or lease. The new name must not be in use.",
    questions: [{ name, value: keyWord(key).replace(UNTYPABLE, "") }],
    // `dkv rename` would replace a key that has the new name.
    command(answer) {
      const [from, to] = [
        txnKeyWord(key),
        newKeyWord(answer(name), { isDenoKv }),
      ];
      return commandText("txn", [], {
        if: [`modRevision(${from}) = ${modRevision}`, `missing(${to})`],
        then: `rename ${from} ${to}`,
        database,
      });
    },
    async run(answer) {
      const newKey = newKeyOf(answer(name), { isDenoKv });
      const [from, to] = [fromLatin1(key), fromLatin1(newKey)];
      await writeIf({
        compares: [{ key: from, modRevision }, { key: to, version: 0 }],
        then: [{ type: "rename", from, to }],
      }, {
        database,
        refusal: "The new name is taken, or somebody has changed this key.",
      });
      location.assign(selectionHref("key", newKey));
    },
  };
}

export function deleteKeyAction(entry: ShownEntry, database: string): Action {
  const { key, modRevision } = entry;
  const place = `the database ${database}`;
  return {
    title: "Delete this key",
    verb: "Delete",
    needs: { database, all: keyRange(key) },
    about: `This removes ${keyText(key)} from ${place}.`,
    isDestructive: true,
    command: () =>
      commandIfUnchanged({ ...entry, database }, (word) => `del ${word}`),
    async run(_, { signal }) {
      const endPeriod = await beginPeriod(
        { database, key, prefix: "" },
        signal,
      );
      await writeIf(
        {
          compares: [{ key: fromLatin1(key), modRevision }],
          then: [{ type: "delete", key: fromLatin1(key) }],
        },
        { database, refusal: CHANGED },
      );
      const done = tags.p(null, `${keyText(key)} was deleted.`);
      return new Notice([done, wayBackOfDelete(await endPeriod())]);
    },
  };
}

export function deleteFolderAction(
  prefix: Bytes,
  { database, keys }: Pick<PageProps, "database"> & { keys: number },
): Action {
  const which = `all keys that start with ${keyText(prefix)}`;
  return {
    title: "Delete this folder",
    verb: `Delete ${counted(keys, "key")}`,
    needs: { database: database.name, all: folderRange(prefix) },
    about: `This removes ${which} from the database ${database.name}.`,
    isDestructive: true,
    command: () =>
      commandText("del", [], {
        prefix: keyWord(prefix),
        database: database.name,
      }),
    run: (_, context) =>
      deleteFolder(prefix, { ...context, database: database.name, keys }),
  };
}

/**
 * `keys` is the number of keys that the user has confirmed. If the folder has more than twice as
 * many by now, nothing is deleted.
 */
async function deleteFolder(
  prefix: Bytes,
  { database, keys, report, signal }: ActionContext & {
    database: string;
    keys: number;
  },
) {
  report({ done: "0 keys deleted", wayBack: () => null });
  const folder = keysIn(folderRange(prefix));
  const kv = await node.client(database);
  const now = await kv.count({ ...folder, signal });
  if (now > 2 * keys) {
    const size = counted(now, "key");
    throw new Error(
      `Nothing was deleted, because the folder has grown to ${size} since you opened this dialog. Close the dialog, and check the folder again.`,
    );
  }
  const endPeriod = await beginPeriod({ database, prefix }, signal);
  // The times of the first and the last batch, for the link that brings the keys back.
  let [firstMs, lastMs] = [Infinity, 0];
  const progressAt = (deleted: number): Progress => ({
    done: `${counted(deleted, "key")} deleted`,
    async wayBack(isExact) {
      // A batch without a response has no known time. It may be the first of all, or the last.
      if (!isExact) return wayBackOfDelete(await endPeriod());
      const period = { atMs: firstMs - 1, revision: 0, untilMs: lastMs };
      return deleted > 0 && wayBackOfDelete({ database, prefix, ...period });
    },
  });
  report(progressAt(0));
  const { deleted } = await kv.deleteRange(folder, {
    timeoutMs: BATCH_TIMEOUT_MS,
    signal,
    onProgress(deleted, total, timeMs) {
      firstMs = Math.min(firstMs, timeMs ?? Infinity);
      lastMs = Math.max(lastMs, timeMs ?? 0);
      // After the last batch, there is nothing left to stop.
      if (deleted < Math.max(total, now)) report(progressAt(deleted));
    },
  });
  if (deleted === 0) return "The folder was empty already.";
  return await finishedView(progressAt(deleted));
}
