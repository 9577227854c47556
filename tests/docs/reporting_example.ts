/**
 * Runs `examples/reporting` with a real PostgreSQL, and kills each part while records change.
 *
 * @module
 */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { Admin } from "../../client/admin.ts";
import { type Client, connect } from "../../client/client.ts";
import { eventually, type TestCluster } from "../harness/cluster.ts";
import { outputOf } from "../harness/outcome.ts";
import { freeAddresses } from "../harness/ports.ts";

export const DATABASE = "billing";
const LOADED = "Loaded all invoices";
/** More than a batch of the example. */
const RECORDS = 1200;
const SELECT = `
  import pg from "pg";
  const sql = await new pg.Client().connect();
  console.log(JSON.stringify((await sql.query("SELECT key, value FROM invoices")).rows));
  await sql.end();`;

/** The arguments of `sh` for a program of PostgreSQL, which refuses to run as root. */
function unprivileged(...words: string[]): string[] {
  const script =
    '[ "$(id -u)" != 0 ] || set -- unshare --map-user=nobody "$@"; exec "$@"';
  return ["-c", script, "sh", ...words];
}

/** The example, a PostgreSQL on a free port, and the database that the example copies. */
class Setting implements AsyncDisposable {
  program!: Subprocess;
  postgres!: Subprocess;
  readonly #path: string;
  readonly #env: Record<string, string>;
  #changes = 0;

  constructor(path: string) {
    const [PGHOST = "", PGPORT = ""] = freeAddresses(1)[0]!.split(":");
    this.#path = path;
    this.#env = {
      PGHOST,
      PGPORT,
      PGUSER: "postgres",
      PGDATA: `${path}/pg`,
    };
  }

  async createPostgres(): Promise<void> {
    const args = unprivileged(
      "initdb",
      "--no-locale",
      "--no-sync",
      "--encoding=UTF8",
      "--username=postgres",
    );
    await outputOf(args, { command: "sh", env: this.#env });
  }

  /** After a kill, a new server ends at once for as long as processes of the old one remain. */
  async startPostgres(): Promise<void> {
    const args = unprivileged(
      "postgres",
      "--listen_addresses=127.0.0.1",
      "--unix_socket_directories=",
    );
    await eventually("PostgreSQL starts", async () => {
      this.postgres = new Subprocess("sh", { args, env: this.#env });
      await this.postgres.waitForLine("ready to accept");
      return true;
    });
  }

  startProgram(): void {
    this.program = new Subprocess("node", {
      args: ["main.js"],
      cwd: this.#path,
      env: this.#env,
    });
  }

  /** Creates, replaces and deletes records during `fault`, and a few more before and after it. */
  async changeDuring(kv: Client, fault: () => unknown): Promise<void> {
    const change = async () => {
      const n = ++this.#changes, key = `invoice/${n * 7919 % (2 * RECORDS)}`;
      await (n % 3 === 0 ? kv.delete(key) : kv.put(key, `{"cents":${n}}`));
    };
    const burst = () => Promise.all(Array.from({ length: 50 }, change));
    await burst();
    let isOver = false;
    const over = Promise.try(fault);
    Promise.allSettled([over]).then(() => isOver = true);
    while (!isOver) await change();
    await Promise.all([over, burst()]);
  }

  /** Resolves with the rows, once they equal the records. */
  async untilEqual(kv: Client): Promise<Map<string, unknown>> {
    const records = await kv.collection("invoice/").list().toArray();
    const expected = new Map(
      records.map(({ key, value }) => [key, JSON.stringify(value)]),
    );
    return await eventually(
      () => `an equal table: ${this.program.output}`,
      async () => {
        const rows = await this.rows();
        return rows.size === expected.size &&
          [...rows].every(([key, value]) =>
            JSON.stringify(value) === expected.get(key)
          ) && rows;
      },
    );
  }

  async rows(): Promise<Map<string, unknown>> {
    const options = { command: "node", cwd: this.#path, env: this.#env };
    const rows: { key: string; value: unknown }[] = JSON.parse(
      await outputOf(["--input-type=module", "--eval", SELECT], options),
    );
    return new Map(rows.map(({ key, value }) => [key, value]));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await kill(this.program);
    this.postgres?.kill("SIGQUIT"); // It ends its child processes, too.
    await this.postgres?.exited;
  }
}

async function kill(process: Subprocess | undefined): Promise<void> {
  process?.kill("SIGKILL");
  await process?.exited;
}

/** `path` has the installed example, which connects to `DATABASE` in the cluster. */
export async function testReporting(
  path: string,
  cluster: TestCluster,
): Promise<void> {
  const timeoutMs = 60_000;
  await using admin = await connect(cluster.addresses, { timeoutMs });
  await admin.databases.create(DATABASE, { shards: 1 });
  await using kv = await connect(cluster.addresses, {
    database: DATABASE,
    timeoutMs,
  });
  await Promise.all(
    Array.from(
      { length: RECORDS },
      (_, n) => kv.put(`invoice/${n}`, '{"cents":0}'),
    ),
  );
  await using setting = new Setting(path);
  await setting.createPostgres();
  await setting.startPostgres();
  const survives = async (fault: () => unknown) => {
    await setting.changeDuring(kv, fault);
    await setting.untilEqual(kv);
  };
  await survives(() => {
    setting.startProgram();
    return setting.program.waitForLine(LOADED);
  });
  await survives(() =>
    kill(setting.program).then(() => setting.startProgram())
  );
  await survives(() =>
    kill(setting.postgres).then(() => setting.startPostgres())
  );
  for (const id of cluster.ids) {
    await survives(async () => {
      await cluster.kill(id);
      cluster.launch(id);
      await cluster.ready(id);
    });
  }
  await survives(async () => {
    await admin.databases.split(DATABASE, { shards: 2 });
    await kill(setting.program);
    setting.startProgram();
  });
  assert(!setting.program.output.includes(LOADED), "The token spares a load");

  await kill(setting.program);
  await setting.changeDuring(kv, () => {});
  await new Admin(kv).compactAll();
  await survives(() => setting.startProgram());
  assertStringIncludes(setting.program.output, LOADED);

  await kv.put("invoice/invalid", "no JSON");
  await kv.put(
    "invoice/odd",
    String.raw`["\u0000\ud800\\u0000",{"$numberLong":"7"}]`,
  );
  const rows = await eventually("the odd values", async () => {
    const rows = await setting.rows();
    return rows.has("odd") && rows;
  });
  assertEquals(
    [rows.get("invalid"), rows.get("odd")],
    [null, ["\ufffd\ufffd\\u0000", 7]],
  );
}
