/** What `databases.split` reports if the database changes while its split runs. */

import { assertEquals, assertStringIncludes } from "@std/assert";
import { DkvError, OutcomeUnknownError } from "../../../base/errors.ts";
import {
  type SplitCalls,
  Splitter,
} from "../../../client/databases/splitter.ts";
import { rejectsWith } from "../helpers.ts";

/** A list with the database `events`, whose only shard is this Raft group. */
function listWith(group: string): ReturnType<SplitCalls["list"]> {
  const events = { name: "events", isSharded: true, shards: [{ group }] };
  return Promise.resolve({ databases: [events] });
}

/** Asks for two shards. Once the split has begun, `listLater` answers the requests for the list. */
function splitWith(listLater: SplitCalls["list"]): Promise<void> {
  let begun = 0;
  return new Splitter(
    "events",
    {},
    {
      timeoutMs: 1000,
      list: (limits) => begun === 0 ? listWith("g1") : listLater(limits),
      begin: () => Promise.resolve(assertEquals(++begun, 1, "a second split")),
    },
  ).raiseTo(2);
}

Deno.test("splitter: a split ends when its database is deleted", async () => {
  const split = splitWith(() => Promise.resolve({ databases: [] }));
  const { message } = await rejectsWith("DATABASE_NOT_FOUND", split);
  assertEquals(message, "Database events was deleted while it was being split");
});

Deno.test("splitter: a new database with the same name isn't split", async () => {
  await rejectsWith("DATABASE_REPLACED", splitWith(() => listWith("g2")));
});

Deno.test("splitter: a split goes on when the client loses the cluster", async () => {
  const failure = new DkvError("UNREACHABLE", "No node responds");
  const split = splitWith(() => Promise.reject(failure));
  const { message } = await rejectsWith("OUTCOME_UNKNOWN", split);
  assertStringIncludes(message, "the cluster goes on with it");
});

Deno.test("splitter: over fetch, a split waits for a shard that moves, and keeps its doubt", async () => {
  const denial = new DkvError("PERMISSION_DENIED", "The role was revoked");
  const errors = [
    new OutcomeUnknownError(new DkvError("OVERLOADED", "The shard moves")),
    denial,
  ];
  const split = new Splitter(
    "events",
    {},
    {
      timeoutMs: 1000,
      list: () => listWith("g1"),
      begin: () => Promise.reject(errors.shift()),
    },
  ).raiseTo(2);
  assertEquals((await rejectsWith("OUTCOME_UNKNOWN", split)).cause, denial);
});
