import { assertEquals } from "@std/assert";
import { withIndexRules } from "../../service/index_requests.ts";
import type { Request } from "../../store/command.ts";
import { all } from "../../store/users/footprint.ts";
import { indexQuery, put } from "../store/requests.ts";

Deno.test("before cluster version 17, no check brings doubtsNewer into the log", () => {
  const index = { prefix: "a/", name: "n", fields: ["n"], unique: true };
  const requestsWith = (doubtsNewer: boolean | undefined): Request[] => {
    const check = {
      upgrades: 1,
      revisions: [2],
      harmlessKinds: [],
      doubtsNewer,
    };
    const write = { ...put("a/1"), requiredIndexes: [{ ...index, check }] };
    const query = indexQuery(index, { check });
    const seen = { cursor: "", last: "", count: 0, revision: 1, check };
    const queried = { range: { index, equals: [] }, reverse: false, ...seen };
    const compares = [{ key: "", relation: "equal", queried } as const];
    const inner = {
      type: "transact",
      compares,
      then: [write],
      else: [query],
    } as const;
    return [write, inner, { ...inner, else: [inner] }];
  };
  const logged = (clusterVersion: number) =>
    requestsWith(true).map((request) =>
      withIndexRules(request, { footprint: all(), clusterVersion })
    );
  assertEquals(logged(16), requestsWith(undefined));
  assertEquals(logged(17), requestsWith(true));
});

Deno.test("before cluster version 17, no note of a check brings wordsVersion into the log", () => {
  const index = { prefix: "a/", name: "n", fields: ["n"], unique: false };
  const noteWith = (wordsVersion: number | undefined): Request => (
    { type: "noteCheck", index, upgrades: 1, revision: 1, wordsVersion }
  );
  const logged = (clusterVersion: number) =>
    withIndexRules(noteWith(17), { footprint: all(), clusterVersion });
  assertEquals([logged(16), logged(17)], [noteWith(undefined), noteWith(17)]);
});
