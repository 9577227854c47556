/** From which replica a backup reads a group, and what the audit log says about backups. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { isTransient } from "../../client/transport/retry.ts";
import { describe } from "../../cluster/backup/frame.ts";
import { FULL_BACKUP } from "../../cluster/backup/request.ts";
import { Audit } from "../../service/audit.ts";
import { BackupService } from "../../service/backup_service.ts";
import { UNLIMITED } from "../../store/catalogue/catalogue.ts";
import { TRUSTED } from "../../store/users/caller.ts";
import { startSingle } from "./single.ts";

const CALL = { caller: TRUSTED, timeoutMs: null };

Deno.test("backup service: a node reads its own replica, unless that replica is far behind", async () => {
  const { admin, group } = startSingle();
  await admin.catchUp();
  group.membership.request({ addLearners: ["n2", "n3"] });
  await admin.catchUp();
  const change = {
    type: "createDatabase" as const,
    name: "shop",
    isSharded: false,
    replicas: 3,
    shards: [{ hosts: ["n2", "n1", "n3"] }],
    quota: UNLIMITED,
  };
  await new Promise((settle) =>
    group.requests.propose(
      { type: "changeCatalogue", change },
      { ...CALL, writeId: null, settle },
    )
  );
  const sourceOfShop = async (behind: string[]) => {
    const sources: string[] = [];
    async function* readFrom(nodeId: string) {
      sources.push(nodeId);
      yield describe("warning", "This frame stands for a section");
    }
    const service = new BackupService({
      nodeId: "n1",
      admin,
      cluster: {
        id: () => "c",
        catalogue: () => admin.catalogue,
        version: () => 14,
        wallMs: () => 1,
        isUp: () => true,
        unavailableIn: () => behind,
        addressOf: () => "",
      },
      reader: {
        catchUp: () => admin.catchUp(),
        section(_name, { onBegin }) {
          onBegin?.();
          return readFrom("n1");
        },
      },
      relay: ({ nodeId }) => readFrom(nodeId),
    });
    const { signal } = new AbortController();
    await Array.fromAsync(service.read(FULL_BACKUP, { ...CALL, signal }));
    return sources[1]; // `default` comes first.
  };
  assertEquals(await sourceOfShop([]), "n1");
  assertEquals(await sourceOfShop(["n1"]), "n2");
  assertEquals(await sourceOfShop(["n1", "n2"]), "n3");
});

Deno.test("backup service: the audit log has no line for a backup that reads nothing", async () => {
  const lines: string[] = [];
  const audit = new Audit((text, { result }) =>
    lines.push(`${text} ${result}`)
  );
  const { admin } = startSingle({ audit });
  await admin.catchUp();
  let hasLeader = false;
  const catchUp = () =>
    hasLeader
      ? admin.catchUp()
      : Promise.reject(new DkvError("NO_LEADER", "There is an outage"));
  async function* section() {
    await catchUp();
    yield describe("warning", "This frame stands for a section");
  }
  const service = new BackupService({
    nodeId: "n1",
    admin,
    cluster: {
      id: () => "c",
      catalogue: () => admin.catalogue,
      version: () => 14,
      wallMs: () => 1,
      isUp: () => true,
      unavailableIn: () => [],
      addressOf: () => "",
    },
    reader: { catchUp, section },
    relay: section,
  });
  const { signal } = new AbortController();
  const read = (group: string) =>
    Array.fromAsync(
      service.read({ ...FULL_BACKUP, group }, { ...CALL, signal }),
    );
  for (const group of ["", "default"]) {
    await assertRejects(() => read(group), DkvError, "outage");
  }
  assertEquals(lines, []);
  hasLeader = true;
  await read("");
  assertEquals(lines, ["audit: read a backup done"]);
});

Deno.test("backup service: a backup fails if its format is outdated before it ends", async () => {
  const { admin } = startSingle();
  let version = 13;
  async function* section() {
    yield describe("warning", "This frame stands for a section");
    version = 14;
  }
  const service = new BackupService({
    nodeId: "n1",
    admin,
    cluster: {
      id: () => "c",
      catalogue: () => admin.catalogue,
      version: () => version,
      wallMs: () => 1,
      isUp: () => true,
      unavailableIn: () => [],
      addressOf: () => "",
    },
    reader: { catchUp: () => admin.catchUp(), section },
    relay: section,
  });
  const { signal } = new AbortController();
  const read = () =>
    Array.fromAsync(service.read(FULL_BACKUP, { ...CALL, signal }));
  assert(isTransient(await assertRejects(read, DkvError)));
  await read();
});
