/** The section "Restore one tenant" of docs/operations/. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { randomBytes } from "node:crypto";
import { z } from "zod";
import { type Client, connect } from "../../../client/client.ts";
import {
  type OperationsPage,
  operationsTest,
} from "../../harness/operations.ts";
import { type Direction, Proxy } from "../../harness/proxy.ts";
import { tenantsBeside } from "../../client/tenants/other_client.ts";

const Member = z.object({ email: z.string() });
const FILES = 30;
const FILE_BYTES = 100_000;

/** Kills a command when it has transferred half of the tenant. */
async function interrupt(
  page: OperationsPage,
  { line, direction }: { line: string; direction: Direction },
): Promise<void> {
  await using proxy = new Proxy(page.cluster.addresses[0]!);
  await using process = page.start(`${line} --endpoints ${proxy.address}`);
  let bytes = 0;
  proxy.before(direction, async (chunk) => {
    bytes += chunk.length;
    if (bytes < FILES * FILE_BYTES / 2) return;
    process.kill("SIGKILL");
    await process.exited;
    throw new Error("The command was killed");
  });
  assertEquals((await process.exited).signal, "SIGKILL", process.output);
}

async function assertFails(
  page: OperationsPage,
  { line, message }: { line: string; message: string },
) {
  const process = page.start(line);
  assert((await process.exited).code !== 0, process.output);
  assertStringIncludes(process.output, message);
}

function keysOf(kv: Client, prefix: string) {
  return Array.fromAsync(
    kv.list({ prefix }),
    (entry) => [entry.key, entry.text(), entry.expiresAtMs],
  );
}

operationsTest(
  "operations: one tenant returns, also after interruptions, and again after an erase",
  { nodes: 1, inProcess: true },
  async (page) => {
    const { addresses, tls } = page.cluster;
    await using kv = await connect(addresses, {
      tls,
      database: "events",
      timeoutMs: 60_000,
    });
    const staff = tenantsBeside(kv).collection("staff/", Member, {
      indexes: { email: { unique: true } },
    }).of("ann");
    const mails = kv.tenants.queue("mails").of("ann");
    await staff.put("old", { email: "a@example.com" }, { ttlMs: 3_600_000 });
    for (let file = 0; file < FILES; file++) {
      await kv.put(
        `ann/file/${file}`,
        randomBytes(FILE_BYTES / 2).toString("hex"),
      );
    }
    await mails.enqueue("before the backup");
    await kv.put("anna/1", "old");
    const saved = await keysOf(kv, "ann/");
    assertEquals((await page.start("dkv backup all.backup").exited).code, 0);

    await staff.delete("old");
    await staff.put("new", { email: "a@example.com" });
    await mails.enqueue("after the backup");
    await kv.put("anna/1", "new");
    const assertRestored = async ({ jobs }: { jobs: number }) => {
      assertEquals(await keysOf(kv, "ann/"), saved);
      assertEquals(await keysOf(kv, "anna/"), [["anna/1", "new", null]]);
      const { entries } = await staff.by("email").page({});
      assertEquals(entries.map(({ key }) => key), ["old"]);
      assertEquals(
        (await Array.fromAsync(mails.messages("ready"))).length,
        jobs,
      );
    };

    const first = page.section("Restore one tenant");
    const [restore = "", save = "", , , , load = ""] = first.commands.map((
      { line },
    ) => line);
    await interrupt(page, { line: restore, direction: "forward" });
    await first.next();
    await assertFails(page, { line: restore, message: "never overwrites" });
    await assertFails(page, {
      line: save.replace("ann/", "typo/"),
      message: "0 records exported",
    });
    await interrupt(page, { line: save, direction: "back" });
    await first.until("import");
    await interrupt(page, { line: load, direction: "forward" });
    assertStringIncludes(await first.next(), "tokens of locks can recur");
    await assertRestored({ jobs: 2 });

    await kv.tenants.erase("ann");
    const second = page.section("Restore one tenant");
    await second.until("del --prefix");
    assertStringIncludes(await second.next({ code: 1 }), "0 keys deleted");
    await second.rest();
    await assertRestored({ jobs: 0 });
  },
);
