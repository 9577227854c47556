/**
 * Runs PostgreSQL for the benchmarks to compare: a primary and a synchronous standby. A commit
 * returns when both have it on disk, like a write that two of dkv's three nodes have synced.
 *
 * The driver, node-postgres, isn't a dependency of dkv. It is imported dynamically, only if
 * PostgreSQL is installed, and is listed only in `scripts/bench/deno.lock`.
 *
 * @module
 */

import { existsSync } from "node:fs";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { eventually } from "../../tests/harness/cluster.ts";
import { tempDir } from "../../tests/harness/needs.ts";
import { outcomeOf } from "../../tests/harness/outcome.ts";
import { freeAddresses } from "../../tests/harness/ports.ts";
import { deploy } from "./system.ts";

const DRIVER = "npm:pg@8.23.1";
/** Debian installs each version of PostgreSQL below this folder, and not on the PATH. */
const DEBIAN_DIR = "/usr/lib/postgresql";
/** The user and the group `nobody`. PostgreSQL refuses to run as root. */
const NOBODY = 65534;
const USER = "bench";
const REPLICATED_SETTINGS = [
  "--synchronous_standby_names=*",
  "--shared_buffers=512MB",
];

/** A running primary, usually with its standby. */
export interface Postgres extends AsyncDisposable {
  /** Such as `PostgreSQL 15.8`. */
  readonly version: string;
  /** The driver's `Pool`, for a library that runs its own statements. */
  readonly pool: unknown;
  /** The primary, as `host:port`. */
  readonly address: string;
  /** The parent of all processes of the primary. A restart changes it. */
  pid(): number;
  /** The data directory of the primary. */
  readonly dir: string;
  /** Stops the primary cleanly, and starts it again with empty buffers. */
  restart(): Promise<void>;
  /** Opens another pool, to a proxy of the primary. */
  poolAt(address: string): unknown;
  /** Runs a statement on the primary and returns its rows. A statement with a name is prepared. */
  query(statement: Statement): Promise<unknown[]>;
  /** Runs the statements of `run` in one transaction, on one connection of the pool. */
  transaction(run: (query: Postgres["query"]) => Promise<void>): Promise<void>;
}

interface Statement {
  readonly name?: string;
  readonly text: string;
  readonly values?: readonly unknown[];
}

/** A connection that the driver's pool has lent. */
interface Connection {
  query(statement: Statement): Promise<{ rows: unknown[] }>;
  /** With `true`, the pool closes the connection. */
  release(isBroken: boolean): void;
}

/**
 * Starts both servers, and a pool with up to `connections` connections to the primary. Returns null
 * if PostgreSQL isn't installed. With `isAlone`, only the primary runs, with default settings.
 */
export async function deployPostgres(
  connections: number,
  { isAlone = false } = {},
): Promise<Postgres | null> {
  const found = await outcomeOf(commandOf("postgres", "--version"), {
    command: "env",
  });
  if (!found.success) return null;
  const version = `PostgreSQL ${found.stdout.match(/\d+\.\d+/)}`;
  const { default: { Pool } } = await import(DRIVER);
  return await deploy(async (stack) => {
    const { path } = stack.use(await tempDir());
    if (Deno.uid() === 0) await Deno.chown(path, NOBODY, NOBODY);
    const [port, standbyPort] = freeAddresses(2).map((address) =>
      Number(address.split(":")[1])
    );
    const dir = `${path}/primary`;
    await run("initdb", dir, "-U", USER, "--no-locale", "-N");
    const settings = isAlone ? [] : REPLICATED_SETTINGS;
    // `deploy` empties `stack` at its end, and a restart adds a server after that.
    const primaries = stack.use(new AsyncDisposableStack());
    const startPrimary = () => serve(primaries, { dir, port: port!, settings });
    let primary = await startPrimary();
    if (!isAlone) {
      await copyPrimary(port!, `${path}/standby`);
      await serve(stack, {
        dir: `${path}/standby`,
        port: standbyPort!,
        settings,
      });
    }
    const pools = stack.use(new AsyncDisposableStack());
    const poolAt = (address: string) => {
      const pool = new Pool(poolOptionsOf(address, connections));
      // Failed statements reject their promises. Without a listener, the pool would also throw.
      pool.on("error", () => {});
      pools.defer(() => pool.end());
      return pool;
    };
    const address = `127.0.0.1:${port}`, pool = poolAt(address);
    const query = async (statement: Statement): Promise<unknown[]> =>
      (await pool.query(statement)).rows;
    await eventually("the standby is synchronous", async () => {
      const text = "SELECT FROM pg_stat_replication WHERE sync_state = 'sync'";
      return isAlone || (await query({ text })).length === 1;
    });
    return {
      version,
      pool,
      address,
      dir,
      poolAt,
      query,
      transaction: async (run) => transact(await pool.connect(), run),
      pid: () => primary.pid,
      async restart() {
        // With SIGINT, the server closes its connections, and writes a checkpoint.
        primary.kill("SIGINT");
        await primary.exited;
        primary = await startPrimary();
      },
    };
  });
}

async function transact(
  connection: Connection,
  run: (query: Postgres["query"]) => Promise<void>,
): Promise<void> {
  let isCommitted = false;
  try {
    await connection.query({ name: "begin", text: "BEGIN" });
    await run(async (statement) => (await connection.query(statement)).rows);
    await connection.query({ name: "commit", text: "COMMIT" });
    isCommitted = true;
  } finally {
    // Closing the connection rolls the transaction back.
    connection.release(!isCommitted);
  }
}

function poolOptionsOf(address: string, connections: number) {
  return {
    host: "127.0.0.1",
    port: Number(address.split(":")[1]),
    user: USER,
    database: "postgres",
    max: connections,
    // Otherwise, a measurement would begin with opening the connections again.
    idleTimeoutMillis: 0,
  };
}

function copyPrimary(port: number, dir: string): Promise<void> {
  return run(
    ...["pg_basebackup", "-D", dir, "--write-recovery-conf"],
    ...["-h", "127.0.0.1", "-p", `${port}`, "-U", USER, "--checkpoint=fast"],
  );
}

async function serve(
  stack: AsyncDisposableStack,
  { dir, port, settings }: {
    dir: string;
    port: number;
    settings: readonly string[];
  },
): Promise<Subprocess> {
  const args = commandOf(
    ...["postgres", "-D", dir, "-p", `${port}`],
    "--listen_addresses=127.0.0.1",
    "--unix_socket_directories=",
    ...settings,
  );
  const server = stack.use(new Subprocess("env", { args }));
  stack.defer(async () => {
    // With SIGQUIT, the server ends its child processes, and doesn't wait for the other server.
    server.kill("SIGQUIT");
    await server.exited;
  });
  await server.waitForLine("database system is ready to accept");
  return server;
}

async function run(...words: string[]): Promise<void> {
  const { success, stderr } = await outcomeOf(commandOf(...words), {
    command: "env",
  });
  if (!success) throw new Error(`${words[0]} has failed: ${stderr}`);
}

/** The arguments with which `env` finds a program of PostgreSQL and runs it, never as root. */
function commandOf(...words: string[]): string[] {
  const versions = existsSync(DEBIAN_DIR) ? Deno.readDirSync(DEBIAN_DIR) : [];
  const dirs = Array.from(versions, ({ name }) => `${DEBIAN_DIR}/${name}/bin`);
  const asNobody = [`--reuid=${NOBODY}`, `--regid=${NOBODY}`, "--clear-groups"];
  return [
    `PATH=${[Deno.env.get("PATH"), ...dirs].join(":")}`,
    ...Deno.uid() === 0 ? ["setpriv", ...asNobody] : [],
    ...words,
  ];
}
