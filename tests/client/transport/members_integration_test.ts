/** Clients outlive the nodes that they were started with. */

import { assertEquals, assertRejects } from "@std/assert";
import { connect, DkvError } from "../../../client/client.ts";
import { CommandLine } from "../../cli/command_line.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";
import { Proxy } from "../../harness/proxy.ts";

clusterTest(
  "members: idle clients go on after their only node was replaced, unless they must not follow",
  { ...ONE_NODE, spares: 1 },
  async (cluster) => {
    const first = cluster.address("node1");
    const patient = { timeoutMs: 30_000 };
    await using proxy = new Proxy(first);
    await using kv = await connect(first, patient);
    await kv.databases.create("events", { shards: 2, replicas: 1 });
    await using sharded = await connect(first, {
      ...patient,
      database: "events",
    });
    await using fetching = await connect(`http://${first}`, patient);
    await using forced = await connect(
      `dkv://${proxy.address}?followMembers=true`,
      patient,
    );
    await using proxied = await connect(proxy.address);
    await using pinned = await connect(first, { followMembers: false });
    await using watch = sharded.watch({ prefix: "a", partial: true });
    await watch.started();
    const followers = [kv, sharded, fetching, forced];

    const dkv = async (line: string) => {
      const { code, err } = await new CommandLine().run(
        `${line} --endpoints ${first}`,
      );
      assertEquals(code, 0, err);
    };
    const added = await cluster.relocate("node2");
    await dkv(`member add node2 ${added}`);
    await cluster.restart("node2");
    await cluster.ready("node2");
    await eventually(
      "the clients know the new member",
      () =>
        followers.every(({ members }) =>
          members.some((one) => one.endsWith(added))
        ),
    );
    await dkv("member drain node1");
    await dkv("member remove node1 --wait 60s");
    await cluster.stop("node1");

    for (const client of followers) await client.put("a", "new");
    assertEquals((await watch.next()).value?.key, "a");
    for (const client of [proxied, pinned]) {
      const get = () => client.get("a", { timeoutMs: 500 });
      assertEquals((await assertRejects(get, DkvError)).code, "UNREACHABLE");
    }
  },
);

clusterTest(
  "members: a program leaves out the members that Deno doesn't let it reach",
  { inProcess: true },
  async (cluster) => {
    const [first, second] = cluster.addresses;
    const path = cluster.path("program.ts");
    Deno.writeTextFileSync(
      path,
      `import { connect } from "${
        import.meta.resolve("../../../client/client.ts")
      }";
      await using kv = await connect("${first}", { timeoutMs: 30_000 });
      console.log(kv.members.join());`,
    );
    const args = ["run", `--allow-net=${first},${second}`, path];
    const { stdout } = await new Deno.Command(Deno.execPath(), { args })
      .output();
    assertEquals(new TextDecoder().decode(stdout).trim(), `${first},${second}`);
  },
);
