/**
 * Random requests of several users to dkv and to a real etcd, both with authentication, while an
 * administrator changes roles. It sends only requests that all supported versions of etcd treat
 * alike.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { bytes } from "../../harness/load.ts";
import { Random } from "../../sim/random.ts";
import { EtcdClient, type Outcome } from "./client.ts";

const PASSWORD = "secret";
const USERS = ["ann", "ben"] as const;
const KEYS = ["a", "b", "c", "d"] as const;
/** Each starts with another key: etcd may add a range twice if several start with the same one. */
const GRANTED = [
  { key: bytes("a"), range_end: bytes("c") },
  { key: bytes("b") },
  { key: bytes("c"), range_end: bytes("\0") },
  { key: bytes("d") },
];

/** The clients of one server, by their user. */
type Server = Map<string, EtcdClient>;
type Step = readonly [user: string, call: string, request: object];

/**
 * Sends `requests` random requests of users to both servers, which must be new. Fails at the first
 * response that differs.
 */
export async function comparePermissions(
  addresses: readonly string[],
  { seed, requests }: { seed: number; requests: number },
): Promise<{ allowed: number; refused: number }> {
  const servers = await Promise.all(addresses.map(secure));
  const random = new Random(seed);
  let refused = 0;
  for (let at = 0; at < requests; at++) {
    const step = random.chance(100) ? changeOf(random) : requestOf(random);
    const [left, right] = await Promise.all(
      servers.map((server) => outcomeOf(server, step)),
    );
    const where = `seed ${seed}, request ${at}: ${JSON.stringify(step)}`;
    assertEquals(right, left, where);
    if ("error" in left!) refused++;
  }
  for (const clients of servers) {
    for (const client of clients.values()) client[Symbol.dispose]();
  }
  return { allowed: requests - refused, refused };
}

/** Creates users and roles, enables authentication and logs everyone in. */
async function secure(address: string): Promise<Server> {
  const root = await EtcdClient.open(address);
  for (const name of ["root", ...USERS]) {
    await root.call("Auth.UserAdd", { name, password: PASSWORD });
    await root.call("Auth.RoleAdd", { name });
    await root.call("Auth.UserGrantRole", { user: name, role: name });
  }
  for (const ID of [1, 2]) {
    await root.call("Lease.LeaseGrant", { ID, TTL: 600 });
  }
  await root.call("Auth.AuthEnable");
  const clients = new Map([["root", root]]);
  for (const name of USERS) clients.set(name, await EtcdClient.open(address));
  for (const [name, client] of clients) {
    const login = { name, password: PASSWORD };
    client.token = String(
      (await client.call("Auth.Authenticate", login)).token,
    );
  }
  clients.set("nobody", await EtcdClient.open(address));
  return clients;
}

async function outcomeOf(
  clients: Server,
  [user, call, request]: Step,
): Promise<Outcome> {
  const outcome = await clients.get(user)!.tryCall(call, request);
  if ("error" in outcome) return outcome;
  const { header, TTL: _, ...response } = outcome.response;
  const { revision } = header as { revision: string };
  return { response: { ...response, revision } };
}

/** A change of the users and roles. */
function changeOf(random: Random): Step {
  const role = random.pick(USERS);
  const range = random.pick(GRANTED);
  return random.chance(700)
    ? ["root", "Auth.RoleGrantPermission", {
      name: role,
      perm: { permType: random.pick(["READ", "WRITE", "READWRITE"]), ...range },
    }]
    : ["root", "Auth.RoleRevokePermission", { role, ...range }];
}

function requestOf(random: Random): Step {
  const user = random.pick([...USERS, ...USERS, "root", "nobody"]);
  const lease = random.below(3);
  switch (random.below(6)) {
    case 0:
      return [user, "KV.Range", {
        ...rangeOf(random),
        count_only: random.chance(200),
      }];
    case 1:
      return [user, "KV.Put", {
        key: bytes(random.pick(KEYS)),
        value: bytes(String(random.below(3))),
        lease,
        prev_kv: random.chance(300),
      }];
    case 2:
      return [user, "KV.DeleteRange", {
        ...rangeOf(random),
        prev_kv: random.chance(300),
      }];
    case 3:
      return [random.pick(USERS), "Lease.LeaseTimeToLive", {
        ID: 1 + lease % 2,
      }];
    case 4:
      return [random.pick(USERS), "Auth.UserGet", { name: random.pick(USERS) }];
    default:
      return [user, "KV.Txn", {
        compare: random.chance(500) ? [] : [{
          target: "VERSION",
          result: "GREATER",
          version: 0,
          ...rangeOf(random),
        }],
        success: [operationOf(random)],
        failure: [operationOf(random)],
      }];
  }
}

function operationOf(random: Random): object {
  switch (random.below(3)) {
    case 0:
      return { request_range: rangeOf(random) };
    case 1:
      return { request_delete_range: rangeOf(random) };
    default:
      return {
        request_put: { key: bytes(random.pick(KEYS)), value: bytes("t") },
      };
  }
}

/** One key, some, or all from a key on. */
function rangeOf(random: Random): { key: Uint8Array; range_end?: Uint8Array } {
  const at = random.below(KEYS.length);
  const key = bytes(KEYS[at]!);
  if (random.chance(500)) return { key };
  const end = KEYS[at + 1 + random.below(KEYS.length - at)];
  return { key, range_end: bytes(end ?? "\0") };
}
