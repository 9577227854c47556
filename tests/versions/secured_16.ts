/**
 * A second data directory of a frozen sample, which has authentication enabled. It has the rules of
 * cluster version 16 that change no key: a login that was logged out, and a final refusal.
 *
 * @module
 */

import { assertNotEquals } from "@std/assert";
import { SingleNode } from "../../client/admin/single_node.ts";
import { connect } from "../../client/client.ts";
import { Connections } from "../../client/transport/connections.ts";
import { callOf, Endpoint } from "../../client/transport/endpoint.ts";
import { Users } from "../../client/users.ts";
import {
  type ChangeDatabasesRequest,
  DATABASES_CHANGE_DATABASES,
} from "../../proto/generated/kvstore_client.ts";
import { rejectsWith } from "../client/helpers.ts";
import type { TestCluster } from "../harness/cluster.ts";
import { smallerLimits } from "../harness/limits.ts";

const CENTURY_MS = 100 * 365 * 86_400_000;
const ROOT = { user: "root", password: "secret", timeoutMs: 60_000 };

/** Sends a change over `fetch`, always with the same write id. */
async function changeOnce(
  url: string,
  { token, change }: {
    token: string;
    change: ChangeDatabasesRequest;
  },
): Promise<void> {
  const connections = new Connections([url], { token, followMembers: false });
  try {
    const call = callOf(DATABASES_CHANGE_DATABASES, change);
    await new Endpoint(connections.all[0]!, "default")
      .call(call, { writeId: "c0ffee/1/1", timeoutMs: ROOT.timeoutMs });
  } finally {
    connections.close();
  }
}

export async function fillSecured(cluster: TestCluster): Promise<void> {
  const url = `http://${cluster.addresses[0]}`;
  // Otherwise, both tokens would have expired when the sample is checked.
  using _limits = smallerLimits({ tokenMs: CENTURY_MS });
  await using kv = await connect(cluster.addresses, ROOT);
  await new Users(kv).add(ROOT.user, ROOT.password);
  await new Users(kv).enableAuth();
  const logIn = () => new SingleNode(url, "").logIn(ROOT.user, ROOT.password);
  const [ended, token] = [await logIn(), await logIn()];
  await kv.put("tokens", JSON.stringify({ ended, token }));
  await new SingleNode(url, ended).logOut();
  const change = { type: "drain", node: "node9", isDraining: true } as const;
  await rejectsWith("MEMBERSHIP_REFUSED", changeOnce(url, { token, change }));
}

export async function checkSecured(cluster: TestCluster): Promise<void> {
  const url = `http://${cluster.addresses[0]}`;
  await using kv = await connect(cluster.addresses, ROOT);
  const { ended, token } = (await kv.get("tokens"))!
    .json<{ ended: string; token: string }>();
  const list = (token: string) => new SingleNode(url, token).databases.list();
  await rejectsWith("AUTH_TOKEN_INVALID", list(ended));
  // This change would be accepted, if its write id didn't have a result already.
  const quota = { keys: 7, bytes: 0, requestsPerSecond: 0 };
  const change = { type: "setQuota", name: "default", quota } as const;
  await rejectsWith("MEMBERSHIP_REFUSED", changeOnce(url, { token, change }));
  const { databases: [main] } = await list(token);
  assertNotEquals(main!.quota.keys, quota.keys);
}
