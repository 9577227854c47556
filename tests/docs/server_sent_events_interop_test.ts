/** The recipe for server-sent events, and `examples/seats`, behind a plain nginx. */

import { assertEquals, assertLess } from "@std/assert";
import { ClusterTask as Program } from "../harness/cluster_task.ts";
import { connect } from "../../client/client.ts";
import { eventually, ONE_NODE, TestCluster } from "../harness/cluster.ts";
import { blocksOf } from "../harness/markdown.ts";
import { ROOT } from "../harness/needs.ts";
import { freeAddresses } from "../harness/ports.ts";
import { programTest } from "../harness/programs.ts";

/** The default of nginx's `proxy_read_timeout`. */
const SILENCE_MS_MAX = 60_000;
const INTERVAL_REGEXP = /(?<=setInterval\(.*, )[\d_]+/;

const read = (path: string) => Deno.readTextFileSync(ROOT + path);

/** The recipe of the manual, as a server on port 8000. */
function recipe(): string {
  const page = read("docs/modelling.md");
  return [
    blocksOf(page, "ts")[0]!.replace("await kv.close();", ""),
    page.match(/^function liveArticles\(.*?^}$/ms)![0],
    'Deno.serve({ hostname: "127.0.0.1", port: 8000 }, () => liveArticles("ann"));',
  ].join("\n");
}

/** Each server, with a write and the event that the write causes. */
const SERVERS = [{
  source: recipe,
  key: "blog/article/1",
  value: '{"title":"tea","author":"ann","createdAt":{"$date":0}}',
  event: 'data: ["tea"]\n\n',
}, {
  source: () => read("examples/seats/main.ts"),
  key: "seats/A1",
  value: "Ann",
  event: 'data: {"seat":"A1","visitor":"Ann"}\n\n',
}];

/** Starts a server whose comments come so often that the test needn't wait for them. */
function startServer(
  source: string,
  { cluster, address }: { cluster: TestCluster; address: string },
): Program {
  const intervalMs = Number(
    source.match(INTERVAL_REGEXP)?.[0].replace("_", ""),
  );
  assertLess(intervalMs, SILENCE_MS_MAX / 2);
  const path = cluster.path("server.ts");
  Deno.writeTextFileSync(
    path,
    source.replace(INTERVAL_REGEXP, "200")
      .replace('"@dkv/client"', JSON.stringify(`${ROOT}client/client.ts`))
      .replace(
        '"./page.html"',
        JSON.stringify(`${ROOT}examples/seats/page.html`),
      )
      .replace(/connect\(.*\)/, `connect("${cluster.addresses}")`)
      .replace("8000", address.split(":")[1]!),
  );
  return new Program(Deno.execPath(), {
    args: ["run", "-qA", path],
    cwd: ROOT,
  });
}

function startNginx(
  cluster: TestCluster,
  { front, back }: { front: string; back: string },
): Program {
  const folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
    .map((name) => `${name}_temp_path nginx;`).join(" ");
  const path = cluster.path("nginx.conf");
  Deno.writeTextFileSync(
    path,
    `daemon off; master_process off; pid nginx.pid; events {}
    http {
      access_log off; ${folders}
      server { listen ${front}; location / { proxy_pass http://${back}; } }
    }`,
  );
  return new Program("nginx", {
    args: ["-e", "stderr", "-p", cluster.path(""), "-c", path],
  });
}

programTest(
  ["nginx"],
  "server-sent events: nginx passes each on, and sees no silence",
  async () => {
    await using cluster = await TestCluster.start(ONE_NODE);
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    const countWatches = () => cluster.metric("node1", "dkv_watchers");
    for (const { source, key, value, event } of SERVERS) {
      const [front = "", back = ""] = freeAddresses(2);
      await using server = startServer(source(), { cluster, address: back });
      await using _nginx = startNginx(cluster, { front, back });
      const { body } = await eventually("both have started", async () => {
        const response = await fetch(`http://${front}/seats`);
        return response.ok ? response : void await response.body?.cancel();
      });
      const browser = body!.getReader();
      let received = "";
      (async () => {
        for (let part; !(part = await browser.read()).done;) {
          received += new TextDecoder().decode(part.value);
        }
      })().catch((error) => received += error);
      const receives = (text: string) =>
        eventually(
          () => `${text} after ${received}`,
          () => received.includes(text),
        );
      await receives(":\n\n:\n\n");
      await kv.put(key, value);
      await receives(`${event}:\n\n`);
      assertEquals(await countWatches(), 1);
      await browser.cancel();
      await eventually(
        "the watch ends",
        async () => await countWatches() === 0,
      );
      assertEquals(server.exit, null, server.output);
    }
  },
);
