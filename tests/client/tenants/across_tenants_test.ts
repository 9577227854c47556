import { assertEquals, assertLess, assertRejects } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import {
  listTenants,
  readTenants,
} from "../../../client/tenants/across_tenants.ts";
import { noResponse } from "../../../client/transport/channel.ts";
import { Deadline } from "../../../client/transport/deadline.ts";

const NAMES = Array.from({ length: 100 }, (_, at) => `t${at}`);

async function* tenants() {
  yield* NAMES;
}

Deno.test("across tenants: a list that ends early closes what it has read ahead", async () => {
  let opened = 0, closed = 0;
  const allClosed = Promise.withResolvers<void>();
  async function* list(tenant: string) {
    opened++;
    try {
      yield* [`${tenant}/a`, `${tenant}/b`];
    } finally {
      if (++closed === opened) allClosed.resolve();
    }
  }
  const found = await Array.fromAsync(
    listTenants({ tenants, limit: 3 }, list),
    ({ item }) => item,
  );
  assertEquals(found, ["t0/a", "t0/b", "t1/a"]);
  await allClosed.promise;
  assertLess(opened, 20);
});

Deno.test("across tenants: a failure aborts the other reads", async () => {
  const signals: AbortSignal[] = [];
  const reads = readTenants({ tenants }, (tenant, { signal }) => {
    signals.push(signal!);
    return tenant === "t0"
      ? Promise.reject(new Error("broken"))
      : new Promise(() => {});
  });
  await assertRejects(() => Array.fromAsync(reads), Error, "broken");
  assertEquals(signals.map(({ aborted }) => aborted), Array(16).fill(true));
});

Deno.test("across tenants: the end of the timeout isn't blamed on a node", async () => {
  const cases = [[0, "DEADLINE_EXCEEDED"], [9000, "UNREACHABLE"]] as const;
  for (const [leftMs, code] of cases) {
    const deadline = new Deadline({ timeoutMs: 60_000 });
    const reads = readTenants({ tenants, deadline: () => deadline }, (name) => {
      if (name !== NAMES.at(-1)) return Promise.resolve(1);
      Object.defineProperty(deadline, "leftMs", { value: leftMs });
      return Promise.reject(noResponse("127.0.0.1:50051"));
    });
    const error = await assertRejects(() => Array.fromAsync(reads), DkvError);
    assertEquals(error.code, code);
  }
});
