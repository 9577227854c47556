/** The package `dkv` brings its libraries along, and each of them works inside the bundle. */

import { assertEquals, assertMatch, assertStringIncludes } from "@std/assert";
import { connect } from "../../client/client.ts";
import { MODULES, PACKAGES } from "../../proto/generated/console_files.ts";
import { fileOf } from "../../service/console/files.ts";
import { CLUSTER_NEEDS, needs, tempDir } from "../harness/needs.ts";
import { PackedProject } from "../harness/packed.ts";

/** Installs both packages, and returns the names of all packages that npm has put on disk. */
async function install(project: PackedProject): Promise<string[]> {
  const files = Array.from(Deno.readDirSync(project.path))
    .filter(({ name }) => name.endsWith(".tgz")).map(({ name }) => `./${name}`);
  await project.run("npm", "install", "--legacy-peer-deps", ...files);
  const folders = await project.run("npm", "ls", "--all", "--parseable");
  return folders.match(/(?<=node_modules\/).*/g)!.sort();
}

/** The console's libraries are imported as text, and a bundler could choose other files of them. */
async function checkConsole(get: (path: string) => Promise<Response>) {
  const paths = [
    "/",
    "/static/style.css",
    "/static/lib/uplot.js",
    ...Object.keys(PACKAGES).map((name) =>
      `/static/lib/${name.replace("@", "").replace("/", "-")}.js`
    ),
    ...Object.keys(MODULES).map((path) => `/static/${path}`),
  ];
  for (const path of paths) {
    assertEquals(await (await get(path)).bytes(), fileOf(path)!.plain, path);
  }
}

needs(
  [...CLUSTER_NEEDS, "node", "npm"],
  "libraries: four packages run nodes with TLS, schedules, imports and the console",
  async (t) => {
    await using dir = await tempDir();
    const project = await PackedProject.create(t, dir);
    if (project === null) return;
    const read = (path: string) =>
      Deno.readTextFileSync(`${project.path}/${path}`);
    const dkv = (...args: readonly string[]) =>
      project.run("npx", "--no-install", "dkv", ...args);
    assertMatch(
      (await install(project)).join(),
      /^@deno\/[\w-]+,@dkv\/client,deno,dkv$/,
    );
    const notices = read("node_modules/dkv/NOTICES.txt");
    for (const name of ["@grpc/grpc-js", "asn1js", "moment", "preact", "zod"]) {
      assertMatch(notices, RegExp(`^${name} [\\d.]+ \\(.+\\)\n\n.`, "ms"));
    }

    project.writeConfig();
    await dkv("certs", "init");
    await using cluster = project.startCluster();
    await cluster.printed(" is the leader");
    const tls = {
      ca: read("data/certs/ca/ca.crt"),
      cert: read("data/certs/admin/client.crt"),
      key: read("data/certs/admin/client.key"),
    };
    await using kv = await connect(project.endpoints.split(","), { tls });

    const queue = kv.queue("reports");
    const timeZone = "Asia/Kathmandu";
    await queue.schedule("daily", "sales", { cron: "0 6 * * *", timeZone });
    assertStringIncludes(await dkv("queue", "schedules", "reports"), timeZone);

    project.write("users.csv", "id,name\n1,Ann\n");
    await dkv(
      "import",
      "users.csv",
      "--csv",
      "--key",
      "id",
      "--prefix",
      "user/",
    );
    assertStringIncludes(await dkv("get", "user/1"), "Ann");

    using client = Deno.createHttpClient({ caCerts: [tls.ca], ...tls });
    const origin = `https://${project.nodes[0]!.http}`;
    await checkConsole((path) => fetch(origin + path, { client }));
    const status = await fetch(
      `https://${project.nodes[0]!.address}/v3/maintenance/status`,
      {
        client,
        method: "POST",
        body: "{}",
      },
    );
    assertStringIncludes(await status.text(), '"leader"');
  },
);
