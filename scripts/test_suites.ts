/**
 * Decides which test files a task runs, and in which order. The name of a file puts it into one of
 * four suites.
 *
 * @module
 */

/**
 * - `ordinary`: `NAME_test.ts`, for `deno task test`.
 * - `integration`: `NAME_integration_test.ts`, for `deno task test:integration`. Features on real
 *   nodes, in tests that a busy machine doesn't disturb.
 * - `e2e`: `NAME_e2e_test.ts`, for `deno task test:e2e`. Signals, mounts, floods, memory, costs and
 *   packages, with the real timeouts.
 * - `interop`: `NAME_interop_test.ts`, for `deno task test:interop`. dkv together with other
 *   people's programs, the packages as users install them, and the procedures for operators.
 */
export const SUITES = ["ordinary", "integration", "e2e", "interop"] as const;
export type Suite = typeof SUITES[number];

/**
 * The files that measure a live node, flood it or fill its disk. No other test runs beside them,
 * because it would change their figures, or be starved by them.
 */
export const EXCLUSIVE_FILES: readonly string[] = [
  "tests/cluster/allocations_e2e_test.ts",
  "tests/cluster/descriptors_e2e_test.ts",
  "tests/cluster/disk/disk_full_e2e_test.ts",
  "tests/cluster/disk/way_out_e2e_test.ts",
  "tests/cluster/resources/node_memory_e2e_test.ts",
  "tests/service/denokv/unread_e2e_test.ts",
  "tests/service/etcd/gateway_e2e_test.ts",
  "tests/service/etcd/limits_e2e_test.ts",
  "tests/service/grpc/tls_e2e_test.ts",
  "tests/service/server/server_limits_e2e_test.ts",
];

/**
 * The files that run longest, which start first. A long file that started last would run alone
 * while the other cores are idle. `deno task test --times` prints the time of every file.
 */
export const LONGEST_FILES: readonly string[] = [
  "tests/sim/sim_test.ts",
  "tests/client/transport/pipeline_test.ts",
  "tests/costs/costs_e2e_test.ts",
  "tests/client/outcomes/outcomes_e2e_test.ts",
  "tests/docs/readme_e2e_test.ts",
  "tests/torture/torture_e2e_test.ts",
  "tests/cluster/backup/backup_e2e_test.ts",
  "tests/base/tls/tls_e2e_test.ts",
  "tests/events/events_e2e_test.ts",
  "tests/docs/examples_e2e_test.ts",
  "tests/cluster/verification/damage_e2e_test.ts",
  "tests/cluster/membership/bootstrap_e2e_test.ts",
  "tests/client/faults_e2e_test.ts",
  "tests/cli/help_e2e_test.ts",
  "tests/cluster/backup/restore_e2e_test.ts",
  "tests/cluster/group/state_check_e2e_test.ts",
  "tests/torture/restart_e2e_test.ts",
  "tests/service/database_users_e2e_test.ts",
  "tests/versions/upgrade_e2e_test.ts",
  "tests/docs/state/table_e2e_test.ts",
  "tests/cluster/placement/redundancy_e2e_test.ts",
  "tests/cli/causes_e2e_test.ts",
  "tests/client/databases/sharded_e2e_test.ts",
  "tests/cluster/recovery_e2e_test.ts",
  "tests/cli/launch/cluster_task_e2e_test.ts",
  "tests/service/history_e2e_test.ts",
  "tests/client/client_e2e_test.ts",
  "tests/service/databases_e2e_test.ts",
  "tests/console/browser_e2e_test.ts",
  "tests/cli/docs_e2e_test.ts",
  "tests/client/transport/heartbeats_e2e_test.ts",
  // The console has short timeouts, so it runs before the tests that saturate the machine.
  "tests/console/browser_interop_test.ts",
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

/** Returns the suite of a file or a batch, or null if the file has no tests. */
export function suiteOf(path: string): Suite | null {
  const [, name] = path.match(/^(.*)_test\.[jt]s$/) ?? [];
  if (name === undefined) return null;
  return SUITES.find((suite) => name.endsWith(`_${suite}`)) ?? "ordinary";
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
