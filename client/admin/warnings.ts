/**
 * The warnings of `dkv status` and of the console, each with its alerts and their metrics. Nobody
 * looks there at night, so every warning must also reach a person through Prometheus.
 *
 * To add a warning, add a row here, its rule to `config/alerts.yml`, and its metric to
 * `docs/reference/metrics.md`. Tests fail until nodes export the metric and the alert has fired.
 *
 * @module
 */

import { HISTORY_ADVICE } from "../../base/space_advice.ts";
import { counted, formatCount } from "../../base/encoding/text.ts";
import {
  isFine,
  membersOf,
  type NodeRow,
  summaryOf,
  timeZoneWarningOf,
  upgradeOf,
} from "./cluster_summary.ts";
import { downZoneLinesOf } from "./zone_summary.ts";
import type { NodeStatus } from "../../proto/formats/node_status.ts";
import type { DatabaseInfo, DatabaseList } from "../databases/databases.ts";

/** A database gets a line below the table once it uses this much of a quota. */
export const QUOTA_WARNING_PERCENT = 90;
const FIRST_WARNINGS_MAX = 10;

/** The name of a rule in `config/alerts.yml`, and the metric that the rule reads. */
type Alert = readonly [name: `Dkv${string}`, metric: `dkv_${string}`];

/** One kind of trouble. */
export interface Warning<Facts> {
  readonly alerts: readonly [Alert, ...Alert[]];
  /** The lines to print; none if all is well. */
  lines(facts: Facts): readonly string[];
}

/** The first line of the status, if it gives a reason to act. */
export const SUMMARY_WARNING: Warning<readonly NodeRow[]> = {
  alerts: [
    ["DkvNoMajority", "dkv_ready"],
    ["DkvCannotLoseNode", "dkv_ready"],
    ["DkvNodeNotReady", "dkv_ready"],
    ["DkvDatabaseNoMajority", "dkv_failures_tolerated"],
    ["DkvDatabaseCannotLoseNode", "dkv_failures_tolerated"],
    ["DkvCannotLoseZone", "dkv_zone_loss_survived"],
    ["DkvLinkBroken", "dkv_peer_connected"],
    ["DkvMemberBehind", "dkv_member_lag_entries"],
    ["DkvDataDiffers", "dkv_data_differs"],
    ["DkvDiskFull", "dkv_disk_full"],
    ["DkvMemoryFull", "dkv_memory_full"],
    ["DkvAlarmRaised", "dkv_alarm_raised"],
  ],
  lines(rows) {
    const summary = summaryOf(rows);
    return summary === null || isFine(summary) ? [] : [summary.text];
  },
};

/** The warnings below the table of the nodes. */
export const NODE_WARNINGS: readonly Warning<readonly NodeRow[]>[] = [
  {
    alerts: [["DkvClustersDiffer", "dkv_cluster_info"]],
    lines(rows) {
      // The node of a row with `isForeign` is in another cluster, and that row has no status.
      const ownId = rows.some((row) => row.isForeign) &&
        statusesOf(rows).find((status) => status.clusterId)?.clusterId;
      return ownId ? [`The other nodes are in cluster ${ownId}`] : [];
    },
  },
  {
    alerts: [["DkvZoneDown", "dkv_zone_node_up"]],
    lines: (rows) => downZoneLinesOf(membersOf(rows)),
  },
  {
    alerts: [["DkvDiskSlow", "dkv_disk_slow"]],
    lines: ofEachNode(({ diskWarning }) => diskWarning),
  },
  {
    alerts: [["DkvNoRoomForCopy", "dkv_disk_copy_lacks_bytes"]],
    lines: ofEachNode(({ copyLacksBytes }) => {
      if (!copyLacksBytes) return "";
      return "no room for a copy of its largest database or shard: " +
        `its disk needs at least ${
          mebibytesText(copyLacksBytes)
        } more. ${HISTORY_ADVICE}`;
    }),
  },
  {
    alerts: [["DkvDamageSetAside", "dkv_disk_set_aside_bytes"]],
    lines: ofEachNode(({ setAsideBytes }) => {
      if (!setAsideBytes) return "";
      return `has set aside ${
        mebibytesText(setAsideBytes)
      } of damaged files. ` +
        "Check its disk, and delete *.damaged* once no replica is missing";
    }),
  },
  {
    alerts: [["DkvFileDamaged", "dkv_damaged_files"]],
    lines: ofEachNode(({ damagedFiles }) =>
      damagedFiles.length === 0
        ? ""
        : `damaged, and the other nodes cannot repair it yet: ${
          damagedFiles.join(", ")
        }`
    ),
  },
  {
    alerts: [["DkvVerificationOverdue", "dkv_verification_overdue"]],
    lines: ofEachNode(({ isVerificationOverdue }) =>
      isVerificationOverdue ? "the verification of its files is overdue" : ""
    ),
  },
  {
    alerts: [["DkvClockWrong", "dkv_clock_offset_seconds"]],
    lines: ofEachNode(({ clockWarning }) => clockWarning),
  },
  {
    alerts: [["DkvCopyFails", "dkv_copies_failing"]],
    lines: (rows) => statusesOf(rows).flatMap(copyErrorsOf),
  },
  {
    alerts: [["DkvTimeZonesDiffer", "dkv_time_zones_info"]],
    lines: (rows) => linesOf(timeZoneWarningOf(statusesOf(rows))),
  },
  {
    alerts: [["DkvUpgradePending", "dkv_cluster_version_max"]],
    lines(rows) {
      const { isPending, summary } = upgradeOf(rows);
      return isPending ? [summary] : [];
    },
  },
  {
    alerts: [
      ["DkvCertificateExpires", "dkv_certificate_expires_seconds"],
      ["DkvCertificateRefused", "dkv_certificate_refused"],
    ],
    lines: ofEachNode(({ certificateWarning }) => certificateWarning),
  },
];

/** The warnings below the table of the databases. */
export const DATABASE_WARNINGS: readonly Warning<DatabaseList>[] = [
  {
    alerts: [["DkvReplicasMissing", "dkv_database_replicas_missing"]],
    lines: ofEachDatabase(({ shards }) => linesOf(troubleOf(shards))),
  },
  {
    alerts: [["DkvQuotaNearlyUsed", "dkv_quota_used"]],
    lines: ({ databases }) => databases.flatMap(quotaWarningsOf),
  },
  {
    alerts: [["DkvSplitRefused", "dkv_database_split_refused"]],
    lines: ofEachDatabase(({ splitError }) =>
      splitError ? [`the last split was refused: ${splitError.message}`] : []
    ),
  },
  {
    alerts: [["DkvShardNeedsSplit", "dkv_database_shards_to_split"]],
    lines: ofEachDatabase(splitAdviceOf),
  },
  {
    alerts: [
      ["DkvIndexFailed", "dkv_database_indexes"],
      ["DkvIndexNotReady", "dkv_database_indexes"],
    ],
    lines: ({ databases }) => databases.flatMap(indexWarningsOf),
  },
  {
    alerts: [["DkvRestoreUnfinished", "dkv_database_restoring"]],
    lines: ({ restoring }) =>
      (restoring ?? []).map((name) =>
        `${name} is unavailable until dkv restore has finished`
      ),
  },
];

/** `dkv database` leaves this warning out, because a new database reports its leader late. */
export const LEADER_WARNING: Warning<DatabaseList> = {
  alerts: [["DkvDatabaseNoLeader", "dkv_replicas_without_leader"]],
  lines: leaderlessOf,
};

/** The lines of all warnings in a table that apply. */
export function warningsOf<Facts>(
  table: readonly Warning<Facts>[],
  facts: Facts,
): string[] {
  return table.flatMap((warning) => warning.lines(facts));
}

/**
 * The warnings for the top of the console. A lost node causes a warning for each of its databases,
 * so the list is cut short.
 */
export function firstWarningsOf(
  rows: readonly NodeRow[],
  list: DatabaseList,
): string[] {
  const lines = [
    ...warningsOf(NODE_WARNINGS, rows),
    ...warningsOf(DATABASE_WARNINGS, list),
  ];
  const rest = lines.splice(FIRST_WARNINGS_MAX);
  if (rest.length === 0) return lines;
  return [...lines, `dkv status shows ${counted(rest.length, "more warning")}`];
}

function statusesOf(rows: readonly NodeRow[]): NodeStatus[] {
  return rows.flatMap(({ status }) => status ?? []);
}

function mebibytesText(bytes: number): string {
  return `${formatCount(Math.ceil(bytes / 2 ** 20))} MiB`;
}

function linesOf(text: string | null): string[] {
  return text ? [text] : [];
}

/** Makes a line for each node whose text isn't empty. */
function ofEachNode(textOf: (status: NodeStatus) => string) {
  return (rows: readonly NodeRow[]) =>
    statusesOf(rows).flatMap((status) =>
      linesOf(textOf(status)).map((text) => `${status.nodeId}: ${text}`)
    );
}

/** Makes lines that begin with the name of their database. */
function ofEachDatabase(textsOf: (database: DatabaseInfo) => string[]) {
  return ({ databases }: DatabaseList) =>
    databases.flatMap((database) =>
      textsOf(database).map((text) => `${database.name}: ${text}`)
    );
}

/** A line for each copy of a database or shard that has failed on its way to another node. */
function copyErrorsOf({ nodeId: from, copies }: NodeStatus): string[] {
  return copies.flatMap(({ database, nodeId, lastError }) =>
    lastError
      ? `${from}: last error of the copy of ${database} to ${nodeId}: ${lastError}`
      : []
  );
}

function splitAdviceOf({ shards }: DatabaseInfo): string[] {
  return shards.flatMap(({ splitAdvice, hotShardKey }, at) => {
    if (splitAdvice === undefined) return [];
    const key = hotShardKey === undefined ? "" : `: ${hotShardKey}`;
    return [`shard ${at} ${splitAdvice}${key}`];
  });
}

/**
 * Describes what is wrong with the replicas of some shards; null if all replicas are available.
 * Example: `no majority for 2 of 8 shards; replicas missing on node4, node5`.
 */
export function troubleOf(shards: DatabaseInfo["shards"]): string | null {
  const nodes = new Set(shards.flatMap(({ unavailable }) => unavailable));
  if (nodes.size === 0) return null;
  const where = `replicas missing on ${[...nodes].sort().join(", ")}`;
  const lost = shards.filter(({ lacksMajority }) => lacksMajority).length;
  if (lost === 0) return where;
  const share = shards.length === 1
    ? ""
    : ` for ${lost} of ${shards.length} shards`;
  return `no majority${share}; ${where}`;
}

/**
 * A line for each quota of a database that is nearly used up. The table alone doesn't show that:
 * the quota applies to each shard, and messages and index entries count towards the quota of keys.
 */
export function quotaWarningsOf(
  { name, shards, quota, quotaBytes, quotaKeys }: DatabaseInfo,
): string[] {
  const where = shards.length > 1 ? " in its largest shard" : "";
  // `default` lists no shards.
  const parts = [...shards, { bytes: quotaBytes, quotaKeys }];
  const uses = [
    { unit: "bytes", limit: quota.bytes, field: "bytes" },
    { unit: "keys", limit: quota.keys, field: "quotaKeys" },
  ] as const;
  return uses.flatMap(({ unit, limit, field }) => {
    const used = Math.max(0, ...parts.map((part) => part[field] ?? 0));
    const percent = limit === 0 ? 0 : Math.floor(100 * used / limit);
    if (percent < QUOTA_WARNING_PERCENT) return [];
    return [`${name}: uses ${percent} % of its quota of ${unit}${where}`];
  });
}

/** A line for a database with indexes that can't be queried, if it has any. */
function indexWarningsOf(
  { name, indexes }: Pick<DatabaseInfo, "name" | "indexes">,
): string[] {
  const { building = 0, failed = 0 } = indexes ?? {};
  const parts = [
    failed > 0 && `${counted(failed, "index", "indexes")} failed`,
    building > 0 && `${counted(building, "index", "indexes")} being built`,
  ].filter(Boolean);
  if (parts.length === 0) return [];
  return [
    `${name}: ${parts.join(", ")}; see dkv index list --database ${name}`,
  ];
}

/**
 * A line that names the databases with a shard without a known leader, if there are any. A shard
 * without a majority doesn't count, because `troubleOf` reports that shard.
 */
function leaderlessOf({ databases }: DatabaseList): string[] {
  const names = databases.filter(({ shards }) =>
    shards.some(({ leader, lacksMajority }) => leader === "" && !lacksMajority)
  ).map(({ name }) => name);
  return names.length === 0 ? [] : [`no leader known for: ${names.join(", ")}`];
}
