import { assertEquals, assertThrows } from "@std/assert";
import { isLocal, nodeOf } from "../../../base/config.ts";
import { parseArguments, withVariables } from "../../../cli/arguments.ts";
import { COMMANDS } from "../../../cli/commands/all.ts";
import { permittedAddresses } from "../../../cli/launch/net_permission.ts";
import { configOf } from "../../../cli/launch/node_config.ts";
import { NODE_FLAGS } from "../../../cli/launch/node_options.ts";
import { unknownVariables } from "../../../cli/launch/unknown_variables.ts";
import { needs } from "../../harness/needs.ts";
import { outcomeOf } from "../../harness/outcome.ts";

function parse(line: string, variables: Record<string, string> = {}) {
  const words = `node ${line}`.split(" ");
  const { given } = parseArguments(words, COMMANDS);
  const read = (name: string) => variables[name];
  return configOf({ given: withVariables(given, NODE_FLAGS, read) });
}

needs(
  ["read"],
  "node config: options override variables, and both override the file",
  () => {
    const config = parse("--id node2 --listen [::]:1", {
      DKV_LISTEN: "0.0.0.0:2",
      DKV_SETTINGS: "tickMs=20,\n  catchUpEntries=10",
      DKV_INSECURE: "false",
      DKV_CLUSTER: "",
    });
    assertEquals(config.nodes.map(({ listen }) => listen.port), [
      50051,
      1,
      50053,
    ]);
    const { cluster, isInsecure, settings: { tickMs, catchUpEntries } } =
      config;
    assertEquals(
      [cluster, isInsecure, tickMs, catchUpEntries],
      ["dkv", false, 20, 10],
    );
  },
);

Deno.test("node config: an error names the option", () => {
  for (
    const [line, option] of [
      ["--nodes a=0.0.0.0:1", "DKV_NODES"],
      ["--nodes a=h:1,a=h:2", "DKV_NODES"],
      ["--nodes h:1", "--nodes"],
      ["--nodes a=h:1 --listen-http 80", "DKV_LISTEN_HTTP"],
      ["--nodes a=h:1 --settings tickMs=fast", "DKV_SETTINGS"],
      ["--nodes a=h:1 --allowed-peers 10.0.0.0/8", "DKV_ALLOWED_PEERS"],
    ] as const
  ) assertThrows(() => parse(`--id a ${line}`), Error, option);
  assertThrows(
    () => parse("--id a", { DKV_INSECURE: "no" }),
    Error,
    "DKV_INSECURE",
  );
});

Deno.test("node config: a node is local only if all its addresses are", () => {
  const lines = [
    "a=localhost:1 --listen [::1]:2",
    "a=localhost:1 --listen 0.0.0.0:1",
    "a=localhost:1 --listen-http [::]:2",
    "a=10.0.0.1:1 --listen 127.0.0.1:1",
  ];
  assertEquals(
    lines.filter((line) =>
      isLocal(nodeOf(parse(`--id a --nodes ${line}`), "a"))
    ),
    lines.slice(0, 1),
  );
});

needs(
  ["run"],
  "node config: Deno permits future nodes at the cluster's ports, and no other port",
  async () => {
    const hosts = [
      ...["10.9.9.9:7", "10.9.9.9:8", "c.dkv.example:7", "c.example:7"],
      ...["127.0.0.9:7", "127.0.0.1:8", "127.0.0.1:22", "[fd00::9]:7"],
    ];
    const program = `console.log(Deno.args.filter((host) =>
    Deno.permissions.querySync({ name: "net", host }).state === "granted").join(" "))`;
    for (
      const [line, granted] of [
        ["a=127.0.0.1:7", "127.0.0.9:7 127.0.0.1:8"],
        ["a=a.dkv.example:7", "10.9.9.9:7 c.dkv.example:7 127.0.0.9:7"],
        [
          "a=10.0.0.1:7 --allowed-peers [fd00::9]:7,*.dkv.example:7",
          "c.dkv.example:7 [fd00::9]:7",
        ],
      ]
    ) {
      const net = permittedAddresses(parse(`--nodes ${line}`), "a");
      const { stdout, stderr } = await outcomeOf([
        ...["run", "--no-config", `--allow-net=${net}`],
        ...[`data:text/javascript,${encodeURIComponent(program)}`, ...hosts],
      ]);
      assertEquals(stdout.trim(), granted, stderr);
    }
  },
);

Deno.test("node config: a size among the settings may have its space", () => {
  const { settings } = parse("--id a --nodes a=127.0.0.1:1", {
    DKV_SETTINGS: "memoryBytesMax=512 MiB tickMs=20,largeShardBytes=2GB",
  });
  const { memoryBytesMax, tickMs, largeShardBytes } = settings;
  assertEquals([memoryBytesMax, tickMs, largeShardBytes], [2 ** 29, 20, 2e9]);
});

Deno.test("node config: a variable is unknown unless dkv or Kubernetes has a use for it", () => {
  const names = unknownVariables({
    DKV_DATA: "/data",
    DKV_DATA_DIR: "/data",
    DKV_ENDPOINTS: "a:1",
    DKV_HTTP_PORT: "8051",
    DKV_PORT: "tcp://10.0.0.1:50051",
    DKV_PORT_50051_TCP_ADDR: "10.0.0.1",
    DKV_PEERS_SERVICE_HOST: "10.0.0.1",
    HOME: "/",
  });
  assertEquals(names, ["DKV_DATA_DIR", "DKV_HTTP_PORT"]);
});
