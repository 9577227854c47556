/** From which replica a backup reads a group. */

import { assertEquals } from "@std/assert";
import { describe } from "../../cluster/backup/frame.ts";
import { FULL_BACKUP } from "../../cluster/backup/request.ts";
import { BackupService } from "../../service/backup_service.ts";
import { TRUSTED } from "../../store/caller.ts";
import { UNLIMITED } from "../../store/catalogue.ts";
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
    group.requests.propose({ type: "changeCatalogue", change }, {
      ...CALL,
      writeId: null,
      settle,
    })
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
