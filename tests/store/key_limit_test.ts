import { assertEquals } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { entryKey } from "../../proto/formats/denokv_keys.ts";
import { denoKvQueuePath } from "../../proto/formats/queue_path.ts";
import type { Request } from "../../store/command.ts";
import { ANONYMOUS } from "../../store/users/caller.ts";
import { startSingle } from "../service/single.ts";
import { enqueue, put } from "./requests.ts";

const LONG = "k".repeat(LIMITS.keyBytesMax + 1);

/** A replica at cluster version 13, with a function that raises the version. */
function startOld() {
  let version = 13;
  const { service, group } = startSingle({ clusterVersion: () => version });
  const optionsOf = (sequence: number) => ({
    caller: ANONYMOUS,
    timeoutMs: null,
    writeId: { client: "c", sequence, doneBelow: 1 },
  });
  const write = (request: Request, sequence: number) =>
    service.write(request, optionsOf(sequence)).catch(codeOf);
  const finalize = async () => {
    version = 14;
    await write(put("short"), 100);
  };
  return { group, optionsOf, write, finalize };
}

function codeOf(error: unknown): string {
  if (error instanceof DkvError) return error.code;
  throw error;
}

Deno.test("key limit: from version 14 on, a long key stays out of the log, but a retry gets its result", async () => {
  const { group, write, finalize } = startOld();
  const first = await write(put(LONG), 1);
  await finalize();
  const { lastIndex } = group.core;
  assertEquals(await write(put(LONG), 2), "KEY_TOO_LARGE");
  assertEquals(group.core.lastIndex, lastIndex);
  assertEquals(await write(put(LONG), 1), first);
  assertEquals(group.store.keys.get(LONG, group.store.revision)?.version, 1);
});

Deno.test("key limit: a write that was refused has no effect if a slow node passes it on later", async () => {
  const { group, optionsOf, write, finalize } = startOld();
  await finalize();
  assertEquals(await write(put(LONG), 1), "KEY_TOO_LARGE");
  const { revision } = group.store;
  await new Promise((settle) =>
    group.requests.propose(put(LONG), { ...optionsOf(1), settle })
  );
  assertEquals(group.store.revision, revision);
});

Deno.test("key limit: it covers the keys that an undelivered message would store", async () => {
  const { write, finalize } = startOld();
  await finalize();
  const prefix = entryKey("db", "");
  const send = (bytes: number, sequence: number) => {
    const keysIfUndelivered = ["a", "k".repeat(bytes - prefix.length)];
    return write(
      enqueue(denoKvQueuePath("db"), { keysIfUndelivered }),
      sequence,
    );
  };
  assertEquals(typeof await send(LIMITS.keyBytesMax, 1), "object");
  assertEquals(await send(LIMITS.keyBytesMax + 1, 2), "KEY_TOO_LARGE");
});
