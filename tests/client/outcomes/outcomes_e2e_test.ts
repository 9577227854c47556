/**
 * Outcomes are honest. Each request of each method that writes is lost, repeated or refused in
 * turn, over both transports. An error with `noEffect` must leave the state as it was, and a
 * success must leave the same state as without the fault.
 */

import { assert, assertEquals, assertNotEquals } from "@std/assert";
import { type Client, connect, DkvError } from "../../../client/client.ts";
import { BatchError } from "../../../client/low_level.ts";
import { Users } from "../../../client/users.ts";
import { ONE_NODE, TestCluster } from "../../harness/cluster.ts";
import { CLUSTER_NEEDS, needs } from "../../harness/needs.ts";
import { type Fault, FaultyNetwork } from "./faulty_network.ts";
import { ROOT_LOGIN, type Scenario, WRITES } from "./writes.ts";

const REFUSED: Fault = { refuses: "PERMISSION_DENIED" };
/** Over a socket, only the client repeats a request, after a break. `fetch` does so silently. */
const FAULTS: Record<"socket" | "fetch", readonly Fault[]> = {
  socket: [
    REFUSED,
    { breaks: true },
    { copies: true, breaks: true },
    { copies: true, breaks: true, ...REFUSED },
  ],
  fetch: [
    REFUSED,
    { breaks: true },
    { copies: true },
    { copies: true, ...REFUSED },
  ],
};
/** Requests that only read. They can change the outcome of a call only by failing for good. */
const READS = /\/(List|Get|Count|Locate)\w*$/;

interface Setup {
  readonly client: Client;
  readonly network: FaultyNetwork;
}

/** Runs a scenario once, and checks what its error claims. */
async function runOnce(
  scenario: Scenario,
  { client, network, ...plan }: Setup & { at: number; fault: Fault },
) {
  await using cleanup = new AsyncDisposableStack();
  const name = crypto.randomUUID();
  const { call, state } = await scenario({
    client,
    name,
    kv: client.prefix(`${name}/`),
    cleanup,
  });
  const before = await state();
  const { outcome, paths } = await network.run(call, plan);
  const after = await state();
  const reason = outcome.status === "rejected" ? outcome.reason : null;
  const error = reason instanceof BatchError ? reason.errors[0] : reason;
  const text = `${JSON.stringify(plan)} of ${paths}: ${error}`;
  assert(error === null || error instanceof DkvError, text);
  if (error?.noEffect) assertEquals(after, before, text);
  return { before, after, code: error?.code, paths, text };
}

async function check(
  [name, scenario]: (typeof WRITES)[number],
  { faults, ...setup }: Setup & { faults: readonly Fault[] },
): Promise<void> {
  const plain = await runOnce(scenario, { ...setup, at: 0, fault: {} });
  assertEquals(plain.code, name.match(/fails with (\w+)$/)?.[1], plain.text);
  assert(plain.paths.length > 0, "no request was seen");
  if (plain.code === undefined && !name.endsWith("leaves no trace")) {
    assertNotEquals(plain.after, plain.before);
  }
  // After these calls, the node itself refuses the login with which a copy comes.
  const changesLogins = name.endsWith("ableAuth");
  for (const [at, path] of plain.paths.entries()) {
    for (const fault of READS.test(path) ? [REFUSED] : faults) {
      const { after, code, text } = await runOnce(scenario, {
        ...setup,
        at,
        fault,
      });
      if (fault.refuses && name.endsWith("never fails")) {
        assertEquals(code, undefined, text);
      } else if (code === undefined) assertEquals(after, plain.after, text);
      if (!fault.refuses && !changesLogins) {
        assertEquals(code, plain.code, text);
      }
    }
  }
}

needs(
  CLUSTER_NEEDS,
  "outcomes: noEffect means that nothing has changed",
  async (test) => {
    await using cluster = await TestCluster.start({
      ...ONE_NODE,
      settings: { tickMs: 10 },
    });
    using network = new FaultyNetwork();
    const address = cluster.addresses[0]!, options = { timeoutMs: 30_000 };
    await using socket = await connect(address, options);
    await using web = await connect(`http://${address}`, options);
    const users = new Users(socket);
    await users.add(ROOT_LOGIN.user, ROOT_LOGIN.password);
    await users.grantRole(ROOT_LOGIN.user, "root");
    for (const write of WRITES) {
      await test.step(write[0], async () => {
        await check(write, { client: socket, network, faults: FAULTS.socket });
        await check(write, { client: web, network, faults: FAULTS.fetch });
      });
    }
  },
);
