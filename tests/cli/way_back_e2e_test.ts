/**
 * Runs the ways back that commands print, in a shell. The clock of each command is an hour wrong,
 * a program writes meanwhile, and the leader is killed after the command's first write.
 */

import { assert, assertEquals } from "@std/assert";
import type { Client } from "../../mod.ts";
import { passedMoment } from "../client/helpers.ts";
import { clusterTest, type TestCluster } from "../harness/cluster.ts";
import {
  denoArgs,
  endpoints,
  shellWord,
  splitWayBack,
} from "../harness/dkv.ts";
import { createDatabase, type TestDatabase } from "../harness/kinds.ts";
import { outcomeOf } from "../harness/outcome.ts";

const HOUR_MS = 3_600_000;
/** A delete of this many keys takes several batches. */
const KEYS = 3000;
/** A tenant whose name a shell would split, unless the printed line quotes it. */
const TENANT = "ann's shop";
const OLD = `${TENANT}/old/`;

interface Place {
  readonly cluster: TestCluster;
  readonly database: TestDatabase;
  readonly kv: Client;
  /** The tenant for which the other program writes. */
  readonly writer: string;
  /** Runs a line in a shell, and expects success. Returns the way back that it prints. */
  shell(line: string): Promise<string>;
}

clusterTest(
  "way back: the printed lines bring back the keys",
  {},
  async (cluster) => {
    const kinds = [
      [{ name: "plain" }, HOUR_MS],
      [{ name: "wide", shards: 2 }, -HOUR_MS],
    ] as const;
    for (const [kind, leadMs] of kinds) {
      const database = await createDatabase(cluster, kind);
      await using kv = await database.connect();
      const place = {
        cluster,
        database,
        kv,
        writer: TENANT,
        shell: shellWith(cluster, leadMs),
      };
      const flags = `--database ${database.name} --timeout 60s`;
      await fill(kv, "paid");
      await takesBackDelete(place, `dkv del --prefix ann --partial ${flags}`);
      // An erased tenant takes no keys until the revert.
      await takesBackDelete(
        { ...place, writer: "bob" },
        `dkv tenant erase ${shellWord(TENANT)} --yes ${flags}`,
      );
      await takesBackDelete(place, `dkv database clear ${database.name} --yes`);

      const file = cluster.path(`${database.name}.jsonl`);
      const keys = `--prefix ${shellWord(OLD)} ${flags}`;
      await place.shell(`dkv export --file ${file} ${keys}`);
      await fill(kv, "shipped");
      let line = `dkv import ${file} ${flags}`;
      // The second round takes back the import, and the third takes back that revert.
      for (const value of ["paid", "shipped", "paid"]) {
        const { wayBack, written } = await runDisturbed(place, line);
        await assertContents(kv, { value, written });
        const until = (await passedMoment(kv)).toJSON();
        line = `dkv revert ${wayBack} --until ${until} ${keys}`;
      }
    }
  },
);

function shellWith(cluster: TestCluster, leadMs: number): Place["shell"] {
  const clock = cluster.path("clock.js");
  Deno.writeTextFileSync(
    clock,
    `const { now } = Date; Date.now = () => now() + ${leadMs};`,
  );
  const [run, ...args] = denoArgs([]);
  const dkv = [Deno.execPath(), run!, `--preload=${clock}`, ...args].map(
    shellWord,
  ).join(" ");
  return async (line) => {
    const { code, stderr } = await outcomeOf([
      "-c",
      `dkv() { ${dkv} "$@"; }; ${line}`,
    ], {
      command: "bash",
      env: endpoints(cluster),
    });
    assertEquals(code, 0, `${line}: ${stderr}`);
    return splitWayBack(stderr).wayBack;
  };
}

async function fill(kv: Client, value: string): Promise<void> {
  await Promise.all(
    Array.from({ length: KEYS }, (_, at) => kv.put(OLD + at, value)),
  );
}

async function takesBackDelete(place: Place, line: string): Promise<void> {
  const { kv, shell, writer } = place;
  const [earlier, later] = [`${TENANT}/earlier`, `${writer}/later`];
  await Promise.all([kv.put(earlier, ""), kv.delete(earlier)]);
  const { wayBack, written } = await runDisturbed(place, line);
  assertEquals(await kv.count({ prefix: OLD }), 0);
  await Promise.all([kv.put(later, ""), kv.delete(later)]);
  assert(wayBack.startsWith("dkv revert "), wayBack);
  await shell(wayBack);
  await assertContents(kv, { value: "paid", written });
  assertEquals(await kv.getMany([earlier, later]), [null, null]);
}

/** Runs a line that changes the old keys. `written` are the new keys of the other program. */
async function runDisturbed(
  { cluster, database, kv, shell, writer }: Place,
  line: string,
) {
  const leader = await database.leaderOf(OLD);
  await using watch = kv.watch({ prefix: OLD });
  await watch.started();
  const disturb = async () => {
    await watch.next();
    const written = Array.from(
      { length: 20 },
      () => `${writer}/new/${crypto.randomUUID()}`,
    );
    const writes = written.map((key) => kv.put(key, ""));
    await Promise.all([...writes, cluster.kill(leader)]);
    await cluster.restart(leader);
    await cluster.ready(leader);
    return written;
  };
  const [wayBack, written] = await Promise.all([shell(line), disturb()]);
  return { wayBack, written };
}

async function assertContents(
  kv: Client,
  { value, written }: { value: string; written: string[] },
): Promise<void> {
  const old = await Array.fromAsync(
    kv.list({ prefix: OLD }),
    (entry) => entry.text(),
  );
  assertEquals([old.length, ...new Set(old)], [KEYS, value]);
  assert(!(await kv.getMany(written)).includes(null), "a new key is gone");
}
