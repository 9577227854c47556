/** Real nodes, with their scoped permissions, on certificates as other CAs deliver them. */

import { assertEquals, assertRejects } from "@std/assert";
import { LISTENING } from "../../../base/monitoring/log.ts";
import { Subprocess } from "../../../cli/launch/launcher.ts";
import { freeAddresses } from "../../harness/ports.ts";
import { connect } from "../../../client/client.ts";
import { Users } from "../../../client/users.ts";
import { writeSecretVolume } from "../../deploy/secret_volume.ts";
import { eventually } from "../../harness/cluster.ts";
import { denoArgs, run } from "../../harness/dkv.ts";
import { tempDir } from "../../harness/needs.ts";
import { programTest } from "../../harness/programs.ts";
import { createCompanyPki, EXTENSIONS } from "./company_pki.ts";

/**
 * Starts two nodes on the files in `volume/` of a directory. Node `a` gets a folder, and node `b`
 * one file with its certificate and its key.
 */
function startNodes(
  stack: AsyncDisposableStack,
  { directory, addresses }: { directory: string; addresses: readonly string[] },
): Subprocess[] {
  return [
    "--id a --certs volume/a",
    "--id b --tls-ca volume/trust.pem --tls-cert volume/b.pem --tls-key volume/b.pem",
  ].map((line) =>
    stack.adopt(
      new Subprocess(Deno.execPath(), {
        args: denoArgs(["node", ...line.split(" ")]),
        env: { DKV_NODES: `a=${addresses[0]},b=${addresses[1]}` },
        cwd: directory,
      }),
      async (node) => void await node.stop(),
    )
  );
}

programTest(
  ["bash", "openssl"],
  "company CA: nodes follow a mounted Secret, refuse an incomplete chain, and can trust only their issuer",
  async () => {
    await using dir = await tempDir();
    const { root, issuer, sign } = await createCompanyPki(`${dir.path}/pki`);
    const volume = `${dir.path}/volume`;
    const admin = await sign("root", { extensions: EXTENSIONS.user });
    const deliver = async ({ ca = root, chain = issuer } = {}) => {
      const a = await sign("a", {
        extensions: EXTENSIONS.node("a"),
        rsaBits: 2048,
      });
      const b = await sign("b", { extensions: EXTENSIONS.node("b") });
      const files = {
        "a/ca.crt": ca,
        "a/tls.crt": a.certificate + chain,
        "a/tls.key": a.key,
        "trust.pem": ca,
        "b.pem": (b.certificate + chain + b.key).replaceAll("\n", "\r\n"),
        "admin/ca.crt": root,
        "admin/tls.crt": admin.certificate + issuer,
        "admin/tls.key": admin.key,
      };
      await writeSecretVolume(volume, { files, mode: 0o440 });
    };
    await deliver();
    const addresses = freeAddresses(2);
    await using stack = new AsyncDisposableStack();
    const nodes = startNodes(stack, { directory: dir.path, addresses });
    const logged = (text: string) =>
      Promise.all(nodes.map((node) => node.waitForLine(text)));
    await logged(LISTENING);
    const open = (cert: string, key: string) =>
      connect(addresses, { tls: { ca: root, cert, key }, timeoutMs: 20_000 });

    // The warning is true: a CA of another team can name anyone.
    await logged("Every CA under");
    const team = await sign("Team", { by: "Root", extensions: EXTENSIONS.ca });
    const ann = await sign("ann", { by: "Team", extensions: EXTENSIONS.user });
    const kv = stack.use(await open(admin.certificate + issuer, admin.key));
    await new Users(kv).add("ann");
    await new Users(kv).grantRole("ann", "root");
    const chainOfAnn = ann.certificate + team.certificate;
    await stack.use(await open(chainOfAnn, ann.key)).put("key", "value");

    const flags = [
      "--certs",
      `${volume}/admin`,
      "--endpoints",
      addresses.join(),
    ];
    const dkv = (...args: string[]) => run([...args, ...flags]);
    await deliver({ chain: "" });
    await logged("chain is incomplete");
    await eventually(
      "the status names the problem",
      async () => (await dkv("status")).out.includes("chain is incomplete"),
    );

    await deliver({ ca: issuer });
    await logged("using a new certificate");
    assertEquals((await dkv("get", "key", "--timeout", "20s")).out, "value");
    const tls = { ca: issuer, cert: chainOfAnn, key: ann.key };
    await assertRejects(
      async () =>
        stack.use(await connect(addresses, { tls, timeoutMs: 2000 })).get(
          "key",
        ),
      Error,
      "unknown authority",
    );
  },
);
