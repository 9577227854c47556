/**
 * Decides which test files a task runs, and in which order. The name of a file puts it into one of
 * three suites.
 *
 * @module
 */

/**
 * - `ordinary`: `NAME_test.ts`, for `deno task test`.
 * - `slow`: `NAME_slow_test.ts`, for `deno task test:slow`. Features and faults on real nodes.
 * - `interop`: `NAME_interop_test.ts`, for `deno task test:interop`. dkv together with other
 *   people's programs, the packages as users install them, and the procedures for operators.
 */
export type Suite = "ordinary" | "slow" | "interop";

/**
 * The files that run longest, which start first. A long file that started last would run alone
 * while the other cores are idle. `deno task test --times` prints the time of every file.
 */
export const LONGEST_FILES: readonly string[] = [
  "tests/sim/sim_test.ts",
  "tests/client/transport/pipeline_test.ts",
  "tests/costs/costs_slow_test.ts",
  "tests/client/outcomes/outcomes_slow_test.ts",
  "tests/cluster/disk/way_out_slow_test.ts",
  "tests/docs/readme_slow_test.ts",
  "tests/torture/torture_slow_test.ts",
  "tests/cluster/backup/backup_slow_test.ts",
  "tests/cluster/disk/disk_full_slow_test.ts",
  "tests/base/tls/tls_slow_test.ts",
  "tests/events/events_slow_test.ts",
  "tests/service/etcd/limits_slow_test.ts",
  "tests/docs/examples_slow_test.ts",
  "tests/cluster/damage_slow_test.ts",
  "tests/cluster/bootstrap_slow_test.ts",
  "tests/client/faults_slow_test.ts",
  "tests/cli/help_slow_test.ts",
  "tests/cluster/backup/restore_slow_test.ts",
  "tests/cluster/group/state_check_slow_test.ts",
  "tests/torture/restart_slow_test.ts",
  "tests/service/database_users_slow_test.ts",
  "tests/versions/upgrade_slow_test.ts",
  "tests/docs/state/table_slow_test.ts",
  "tests/cluster/placement/redundancy_slow_test.ts",
  "tests/cli/causes_slow_test.ts",
  "tests/client/sharded_slow_test.ts",
  "tests/cluster/recovery_slow_test.ts",
  "tests/cli/launch/cluster_task_slow_test.ts",
  "tests/service/history_slow_test.ts",
  "tests/client/client_slow_test.ts",
  "tests/service/databases_slow_test.ts",
  "tests/service/console/browser_slow_test.ts",
  "tests/cli/docs_slow_test.ts",
  "tests/client/transport/heartbeats_slow_test.ts",
  // The console has short timeouts, so it runs before the tests that saturate the machine.
  "tests/service/console/browser_interop_test.ts",
  "tests/docs/operations/drills/backups_interop_test.ts",
  "tests/client/adapters/applications_interop_test.ts",
  "tests/docs/alerts_interop_test.ts",
  "tests/service/denokv/kv_connect_interop_test.ts",
  "tests/scripts/bench_task_interop_test.ts",
  "tests/service/etcd/kubernetes_interop_test.ts",
  "tests/pack/pack_interop_test.ts",
  "tests/pack/release_interop_test.ts",
  "tests/torture/power_interop_test.ts",
];

/** Returns the suite of a file, or null if the file has no tests. */
export function suiteOf(path: string): Suite | null {
  if (path.endsWith("_interop_test.ts")) return "interop";
  if (path.endsWith("_slow_test.ts")) return "slow";
  return path.endsWith("_test.ts") ? "ordinary" : null;
}

/**
 * Returns the files to run, in the order in which they should start.
 *
 * @param paths Files and folders, relative to the checkout. A folder contributes its files of the
 *   suite. A file that is named runs whatever its suite is.
 */
export function selectFiles(suite: Suite, paths: readonly string[]): string[] {
  const files = new Set(paths.flatMap((given) => {
    const path = given.replace(/^\.\/|\/$/g, "");
    return path.endsWith(".ts")
      ? [path]
      : filesBelow(path).filter((file) => suiteOf(file) === suite).sort();
  }));
  const longest = LONGEST_FILES.filter((file) => files.has(file));
  return [...new Set([...longest, ...files])];
}

function filesBelow(folder: string): string[] {
  return Array.from(Deno.readDirSync(folder)).flatMap(({ name, isDirectory }) =>
    isDirectory ? filesBelow(`${folder}/${name}`) : [`${folder}/${name}`]
  );
}
