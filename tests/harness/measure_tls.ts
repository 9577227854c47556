/**
 * `deno task measure:tls`: measures how much TLS and authentication reduce the rate of puts with 256 in
 * flight. The clusters take turns; each ratio compares two measurements of the same round.
 *
 *     deno task measure:tls -- --seconds 3 --rounds 9
 *
 * @module
 */

import { parseArgs } from "@std/cli/parse-args";
import { taskArgs } from "../../cli/launch.ts";
import { type Client, connect } from "../../client/client.ts";
import { Users } from "../../client/users.ts";
import { TestCluster } from "./cluster.ts";
import { measure, shown, VALUE } from "./workload.ts";

const IN_FLIGHT = 256;
const ANN = { user: "ann", password: "secret" };

const options = parseArgs([...taskArgs(Deno.args)], {
  string: ["seconds", "rounds"],
});
const measureMs = 1000 * Number(options.seconds ?? 3);
const rounds = Number(options.rounds ?? 9);

async function puts(client: Client): Promise<number> {
  const run = (key: string) => client.put(key, VALUE);
  const workload = { name: "put", inFlight: IN_FLIGHT, run };
  return (await measure(workload, measureMs)).perSecond;
}

async function main(): Promise<void> {
  await using plainCluster = await TestCluster.start();
  await using secureCluster = await TestCluster.start({ secure: true });
  const { tls, addresses } = secureCluster;
  await using root = await connect(addresses, { tls });
  const users = new Users(root);
  await users.addRole("keys");
  await users.grantPermission("keys", "readWrite", { prefix: "key/" });
  await users.add(ANN.user, ANN.password);
  await users.grantRole(ANN.user, "keys");
  await using plain = await connect(plainCluster.addresses);
  await using ann = await connect(addresses, { tls: { ca: tls.ca }, ...ANN });
  await using anonymous = await connect(addresses, { tls: { ca: tls.ca } });

  const rates = { plain: [], tls: [], user: [] } as Record<string, number[]>;
  const ratios = { tls: [], user: [] } as Record<string, number[]>;
  for (let round = 0; round < rounds; round++) {
    const plainRate = await puts(plain);
    const userRate = await puts(ann);
    await users.disableAuth();
    const tlsRate = await puts(anonymous);
    await users.enableAuth();
    rates.plain!.push(plainRate);
    rates.tls!.push(tlsRate);
    rates.user!.push(userRate);
    ratios.tls!.push(tlsRate / plainRate);
    ratios.user!.push(userRate / tlsRate);
  }
  console.log(`puts per second, ${IN_FLIGHT} in flight, ${rounds} rounds:`);
  console.log(`  without TLS                ${shown(rates.plain!, 0)}`);
  console.log(`  with TLS                   ${shown(rates.tls!, 0)}`);
  console.log(`  with TLS and a user        ${shown(rates.user!, 0)}`);
  console.log(`TLS / without TLS            ${shown(ratios.tls!, 2)}`);
  console.log(`TLS and a user / TLS         ${shown(ratios.user!, 2)}`);
}

await main();
Deno.exit();
