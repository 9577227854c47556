import { assertEquals } from "@std/assert";
import { allSteps } from "../../../base/scheduler.ts";
import { KeyIndex } from "../../../store/key_index/key_index.ts";
import { emptyStore } from "../fake_rows.ts";
import { ALL, applyOne, put } from "../requests.ts";

Deno.test("key index: a paused iteration ends when a restore removes all pages", () => {
  const { store, rows } = emptyStore();
  for (let at = 0; at < 100; at++) applyOne(store, put(`k${at}`));
  const index = allSteps(KeyIndex.open(rows.pages));
  const keys = index.existing(ALL);
  assertEquals(keys.next().value?.key, "k0");
  rows.clearKeys();
  index.clear();
  assertEquals(keys.toArray(), []);
});
