/**
 * dkv in the part `calls` of `deno task bench scale`: one node with two collections. The node and
 * the client are of one checkout.
 *
 * @module
 */

import { fail } from "@std/assert";
import type { z } from "zod";
import { closedLoop } from "../../cli/load.ts";
import type { Client, RecordUpgrade } from "../../mod.ts";
import {
  idOf,
  USER_INDEXES,
  USER_PREFIX,
} from "../../tests/harness/user_records.ts";
import type { Cleanup } from "./cleanup.ts";
import {
  type CallServer,
  LATER_MEMBER,
  MEMBER,
  type Member,
  memberOf,
  type Members,
} from "./scale_calls.ts";
import { IN_FLIGHT, startNode } from "./scale_node.ts";

/** Without `checkout`, runs this checkout. */
export async function openCallNode(
  cleanup: Cleanup,
  checkout?: string,
): Promise<CallServer> {
  const { connect, settle, work } = await startNode(cleanup, { checkout });
  const kv = await cleanup.own(() => connect("default"));
  return {
    members: membersOf(kv, { prefix: USER_PREFIX, upgrades: [] }),
    upgraded: membersOf(kv, {
      prefix: "next/",
      upgrades: [() => fail("A record lacks its version")],
    }),
    later: membersOf(kv, {
      prefix: USER_PREFIX,
      upgrades: [],
      schema: LATER_MEMBER,
    }),
    settle,
    work,
  };
}

function membersOf(
  kv: Client,
  { prefix, upgrades, schema = MEMBER }: {
    prefix: string;
    upgrades: RecordUpgrade[];
    schema?: z.ZodType<Member, Member>;
  },
): Members {
  const members = kv.collection(prefix, schema, {
    indexes: USER_INDEXES,
    upgrades,
  });
  return {
    load: (records) =>
      closedLoop((n) => members.put(idOf(n), memberOf(n, records)), {
        inFlight: IN_FLIGHT,
        count: records,
      }),
    async pageOfTeam(equals, options) {
      const page = await members.by("newest").page({ equals, ...options });
      return page.entries.map(({ value }) => value);
    },
    async pageFrom(start, limit) {
      const page = await members.page({ range: { start }, limit });
      return page.entries.map(({ value }) => value);
    },
    async list(visit) {
      for await (const { value } of members.list()) visit(value);
    },
    get: (id) => members.get(id),
    getMany: (ids) => members.getMany(ids),
    update: (id, change) => members.update(id, (member) => change(member!)),
    updateBoth: (ids, change) =>
      kv.transaction(async (tx) => {
        const own = members.in(tx);
        const [first, second] = await Promise.all(ids.map((id) => own.get(id)));
        const changed = change([first!, second!]);
        ids.forEach((id, at) => own.put(id, changed[at]!));
      }),
  };
}
