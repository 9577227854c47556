/**
 * The commands `status` and `events`, which show the state of the nodes, `transfer-leader`, and
 * `upgrade`.
 *
 * Each node verifies its files in regular passes (`cluster/verification/verification.ts`), and the
 * table says when the oldest of the nodes' last passes began.
 *
 * A status is _limited_ if the node has reported only its role and its health, as it does without a
 * login. A node is _stalled_ if it doesn't respond although its port accepts connections.
 *
 * @module
 */

import { format } from "@std/fmt/bytes";
import { DkvError } from "../../base/errors.ts";
import { formatTime } from "../../base/encoding/text.ts";
import { type ActivityEvent, Admin } from "../../client/admin.ts";
import type { NodeStatus } from "../../client/client.ts";
import {
  isFine,
  membersOf,
  type NodeRow,
  STALLED,
  summaryOf,
  upgradeOf,
} from "../../client/admin/cluster_summary.ts";
import { replicaHintsOf } from "../../client/admin/replica_advice.ts";
import { LateLoginError } from "../../client/transport/retry.ts";
import { isLimited } from "../../proto/formats/node_status.ts";
import { command } from "../command.ts";
import {
  CLIENT_FLAGS,
  connect,
  noResponseText,
  tlsProblemIn,
} from "../connection.ts";
import { EXIT, UsageError } from "../exit.ts";
import { duration, parseDurationMs, toggle, valued } from "../flags.ts";
import { targetOf } from "../identity.ts";
import { formsOf, type Invocation } from "../invocation.ts";
import {
  majorityText,
  Monitor,
  pollMembers,
  STATUS_TIMEOUT_MS,
} from "../monitor.ts";
import {
  CLEAR_SCREEN,
  dim,
  green,
  isDumbTerminal,
  note,
  oneLine,
  red,
  StopSignals,
  table,
  yellow,
} from "../terminal.ts";
import {
  DATABASE_WARNINGS,
  LEADER_WARNING,
  NODE_WARNINGS,
  SUMMARY_WARNING,
  warningsOf,
} from "../../client/admin/warnings.ts";
import { historyText, overviewOf, spaceNotesOf } from "./databases.ts";

const INTERVAL_MS = 1000;
const WAIT_INTERVAL_MS = 250;
const INTERVAL_MS_MIN = 100;

const STATUS_FLAGS = {
  watch: toggle("refresh the table until Ctrl-C"),
  interval: duration("time between refreshes with --watch; default 1s"),
  wait: valued(
    "TIME",
    "return when added nodes run and another may be stopped; exit code 5 after TIME, which is optional",
    (text, name) => text === "" ? null : parseDurationMs(text, name),
  ),
  ...CLIENT_FLAGS,
  timeout: duration(
    "limit per node, after DNS; at most 2s, the default. Also limits --wait",
  ),
};

/**
 * Prints a table of all members, including the members that `--endpoints` leaves out. It must also
 * work on Node, where the npm package runs it: see `scripts/pack/bin.ts`.
 */
export const status = command({
  about: "print the state of every node",
  details: [
    "The first line says how many nodes the cluster can lose, and with zones, whether it can lose a zone. If it doesn't accept writes, or its data differs, the exit code is 5.",
    "LAG is the number of log entries that a node is behind. --json prints more, such as a hash of each node's data.",
    "SIZE is the sum of the sizes that dkv database shows, for the replicas on a node. Their files also have the index of the keys, and unused space: --json has their size as diskBytes. FREE is the space left on the disk.",
    "History is how far back a database can be read and reverted, and how much of its size is old versions. Further lines name the space of finished jobs and, for administrators, the oldest hold on the history.",
    "TZDATA is the release of the time zone rules with which the node computes schedules.",
    "KEYS and MESSAGES count the database default. A second table has all databases, if there are others. A line names each database with an index that has failed or is being built.",
  ],
  examples: ["dkv status", "dkv status --json"],
  synonyms: ["endpoint-status"],
  flags: STATUS_FLAGS,
  async run(cli) {
    const { watch, interval = INTERVAL_MS, wait, timeout = Infinity } =
      cli.flags;
    const waits = wait !== undefined;
    if (watch) cli.refuse(["wait"], "cannot be combined with --watch");
    else cli.refuse(["interval"], "requires --watch");
    if (interval < INTERVAL_MS_MIN) {
      throw new UsageError(`--interval takes at least ${INTERVAL_MS_MIN} ms`);
    }
    const endMs = performance.now() + (wait ?? timeout);
    const eachMs = Math.min(timeout, STATUS_TIMEOUT_MS);
    await using monitor = new Monitor(cli, eachMs);
    using stop = new StopSignals();
    const hasTime = () => performance.now() < endMs && stop.received === null;
    let noted = "";
    const pause = (text: string) => {
      if (text !== noted) note(`waiting: ${noted = text}`);
      return stop.sleep(WAIT_INTERVAL_MS);
    };
    const poll = async () => {
      while (true) {
        try {
          return await monitor.poll();
        } catch (error) {
          const isPatient = (waits || watch) && hasTime();
          if (!(error instanceof LateLoginError && isPatient)) throw error;
          await pause("the login takes long");
        }
      }
    };
    let rows = await poll();
    while (waits && !isWaitOver(rows) && hasTime()) {
      await pause(summaryOf(rows)?.text ?? "no node responds");
      rows = await poll();
    }
    while (true) {
      await (cli.isJson
        ? printJson(cli, { rows, monitor })
        : show(cli, { rows, monitor }));
      await cli.out.flush();
      if (watch) await stop.sleep(interval);
      if (!watch || stop.received !== null) return exitCodeFor(cli, rows);
      rows = await poll();
    }
  },
});

function exitCodeFor(cli: Invocation, rows: readonly NodeRow[]): number {
  const summary = summaryOf(rows);
  if (summary !== null) {
    const isDone = cli.given.has("wait")
      ? isSettled(rows)
      : summary.acceptsWrites && !summary.dataDiffers;
    return isDone ? EXIT.done : EXIT.unavailable;
  }
  if (rows.some((row) => row.hasResponded)) return EXIT.unavailable;
  if (rows.some(({ isStalled }) => isStalled)) return EXIT.unreachable;
  const { failure } = rows.find((row) => tlsProblemIn(row.failure)) ?? {};
  note(`dkv: ${noResponseText(targetOf(cli).addresses, failure)}`);
  return EXIT.unreachable;
}

/**
 * Like {@linkcode isSettled}.
 *
 * @throws {DkvError} AUTH_REQUIRED if the nodes give that information only after a login.
 */
function isWaitOver(rows: readonly NodeRow[]): boolean {
  const statuses = rows.flatMap(({ status }) => status ?? []);
  const isReady = statuses.some(({ notReady }) => notReady === "");
  if (isReady && statuses.every(isLimited)) {
    const text = "Log in to see whether a node may be stopped";
    throw new DkvError("AUTH_REQUIRED", text);
  }
  return isSettled(rows);
}

/** True if all added nodes have joined, and the cluster stays available when another node stops. */
function isSettled(rows: readonly NodeRow[]): boolean {
  return summaryOf(rows)?.mayStopNode === true &&
    membersOf(rows).every(({ isStarted }) => isStarted);
}

/**
 * What the table shows for a node without a status: that it is stalled or unreachable, and the
 * reason if TLS has failed.
 */
function failureText({ error = "", failure, isStalled }: NodeRow): string {
  if (isStalled) return STALLED;
  const problem = tlsProblemIn(failure);
  return problem === null ? error : `${error}: ${problem}`;
}

async function printJson(
  cli: Invocation,
  { rows, monitor }: { rows: readonly NodeRow[]; monitor: Monitor },
): Promise<void> {
  const newest = newestIndex(rows);
  // Without a majority, the databases can't be listed, and the status matters most.
  const list = await monitor.databases(rows).catch((error) => {
    if (!(error instanceof DkvError)) throw error;
  });
  const counts = list?.databases.map((
    { name, keys, messages, indexes, history },
  ) => ({
    name,
    keys,
    messages,
    indexes,
    history,
  }));
  for (const { address: endpoint, status, cause, ...row } of rows) {
    const error = row.isStalled ? STALLED : row.error;
    const lag = status && newest - status.appliedIndex;
    const databases = status && counts;
    await cli.print({ endpoint, ...status, lag, databases, error, cause }, "");
  }
}

async function show(
  { flags, out }: Invocation<typeof STATUS_FLAGS>,
  { rows, monitor }: { rows: readonly NodeRow[]; monitor: Monitor },
): Promise<void> {
  if (flags.watch) {
    if (out.isTerminal && !isDumbTerminal()) await out.write(CLEAR_SCREEN);
    await out.line(dim(new Date().toTimeString().slice(0, 8)));
  }
  await out.line(statusTable(rows).join("\n"));
  const databases = await monitor.databases(rows).then(
    (list) =>
      list &&
      [
        ...overviewOf(list),
        ...replicaHintsOf(list),
        ...LEADER_WARNING.lines(list).map(yellow),
      ],
    (error) => {
      if (!(error instanceof DkvError)) throw error;
      return [`Cannot list the databases: ${oneLine(error.message)}`];
    },
  );
  if (databases !== null) return await out.line(`\n${databases.join("\n")}`);
  const database = await monitor.defaultDatabase(rows);
  if (database === undefined) return;
  if (database.history) {
    await out.line(`History: ${historyText(database.history)}`);
  }
  for (const line of spaceNotesOf(database)) await out.line(line);
  const list = { databases: [database], drainingNodes: [] };
  const warnings = warningsOf(DATABASE_WARNINGS, list);
  for (const line of warnings) await out.line(yellow(line));
}

/** The highest known log index. A node's lag is its distance from this index. */
function newestIndex(rows: readonly NodeRow[]): number {
  const indexes = rows.flatMap(({ status }) =>
    status ? [status.commitIndex, status.appliedIndex] : []
  );
  return Math.max(0, ...indexes);
}

/** Formats the summary and the table. Adds advice about a missing majority and certificates. */
export function statusTable(rows: readonly NodeRow[]): string[] {
  const newest = newestIndex(rows);
  const statuses = rows.flatMap(({ status }) => status ?? []);
  // Other members know the id of an unreachable node.
  const members = statuses.flatMap(({ members }) => members);
  // The table is wide enough without a column of zeros. `--json` prints everything.
  const hasMessages = statuses.some(({ messages }) => messages > 0);
  const counts = hasMessages ? "KEYS MESSAGES" : "KEYS";
  const zones = new Map(
    membersOf(rows).map(({ nodeId, zone }) => [nodeId, zone]),
  );
  const hasZones = [...zones.values()].some((zone) => zone !== undefined);
  const zoneCell = (nodeId: string) =>
    hasZones ? [zones.get(nodeId) ?? "-"] : [];
  const place = hasZones ? "ADDRESS ZONE" : "ADDRESS";
  const headings =
    `NODE ${place} ROLE LAG REVISION ${counts} SIZE FREE VERSION TZDATA`;
  const cells = rows.map((row) => {
    const { address, status } = row;
    if (status === undefined) {
      const member = members.findLast((known) => known.address === address);
      const nodeId = member?.nodeId ?? "?";
      return [nodeId, address, ...zoneCell(nodeId), failureText(row)];
    }
    const { nodeId, role, appliedIndex, revision, keys, version } = status;
    if (isLimited(status)) return [nodeId, address, ...zoneCell(nodeId), role];
    const numbers = [newest - appliedIndex, revision, keys].map(String);
    if (hasMessages) numbers.push(String(status.messages));
    const sizes = [status.dataBytes ?? status.diskBytes, status.availableBytes]
      .map((bytes) =>
        bytes === undefined ? "?" : format(bytes, { binary: true })
      );
    return [
      nodeId,
      address,
      ...zoneCell(nodeId),
      role,
      ...numbers,
      ...sizes,
      version,
      status.timeZoneVersion,
    ];
  });
  return [
    ...summaryLine(rows),
    ...table(
      headings.split(" "),
      cells,
      (line, [, address]) =>
        paint(line, rows.find((row) => row.address === address)!),
    ),
    ...verificationLine(statuses),
    ...rows.flatMap(copyLinesOf),
    ...warningLinesOf(rows).map(yellow),
  ];
}

/** The oldest of the nodes' last passes. Empty without a login, and during a node's first pass. */
function verificationLine(statuses: readonly NodeStatus[]): string[] {
  const times = statuses.map(({ verifiedAtMs }) => verifiedAtMs);
  if (times.length === 0 || times.includes(0)) return [];
  return [`Last verification of the files: ${formatTime(Math.min(...times))}`];
}

/** The progress of each copy of a replica that a node sends to a node that is new or far behind. */
function copyLinesOf({ status }: NodeRow): string[] {
  if (status === undefined) return [];
  const size = (bytes: number) => format(bytes, { binary: true });
  return status.copies.map((copy) => {
    const { database, nodeId, state, bytes, receivedBytes } = copy;
    const percent = Math.floor(100 * receivedBytes / bytes);
    return `Copy of ${database} from ${status.nodeId} to ${nodeId}: ${state}, ` +
      `${size(receivedBytes)} of ${size(bytes)} (${percent} %)`;
  });
}

/** The warnings of the nodes, and the advice for a first line that says `no majority`. */
function warningLinesOf(rows: readonly NodeRow[]): string[] {
  const lines = warningsOf(NODE_WARNINGS, rows).map(oneLine);
  const advice = majorityText(rows);
  return advice === null ? lines : [...lines, advice];
}

function summaryLine(rows: readonly NodeRow[]): string[] {
  const summary = summaryOf(rows);
  if (summary === null) return [];
  const { acceptsWrites, dataDiffers, text } = summary;
  if (isFine(summary)) return [green(text)];
  return SUMMARY_WARNING.lines(rows).map(
    acceptsWrites && !dataDiffers ? yellow : red,
  );
}

function paint(line: string, { status, hasResponded }: NodeRow): string {
  if (status?.role === "leader") return green(line);
  return status || hasResponded ? line : red(line);
}

export const events = command({
  about: "print the recent log lines of all nodes",
  details: [
    "Each running node remembers its last 200 lines, such as elections, moves, and slow or full disks. Only for the role root.",
  ],
  examples: ["dkv events"],
  flags: CLIENT_FLAGS,
  async run(cli) {
    const all: (ActivityEvent & { nodeId: string })[] = [];
    const rows = await pollMembers(cli);
    for (const { address, status, error } of rows) {
      if (status === undefined) {
        note(`dkv: No events of ${address}: ${error}`);
        continue;
      }
      await using client = await connect(cli, { endpoints: [address] });
      const { events } = await new Admin(client).activity(status.nodeId);
      all.push(...events.map((event) => ({ nodeId: status.nodeId, ...event })));
    }
    if (rows.every(({ status }) => status === undefined)) {
      throw new DkvError("UNREACHABLE", "No node has responded");
    }
    for (const event of all.sort((a, b) => a.timeMs - b.timeMs)) {
      const { timeMs, level, nodeId, text } = event;
      const time = formatTime(timeMs);
      const head = `${time} ${level.padEnd(5)} ${nodeId}`;
      await cli.print(event, `${head} ${oneLine(text)}`);
    }
  },
});

export const transferLeader = command({
  usage: ["[NODE]"],
  about: "make another node the leader",
  details: ["Without NODE, the leader picks the most up-to-date node."],
  examples: ["dkv transfer-leader", "dkv transfer-leader node1"],
  synonyms: ["move-leader"],
  flags: CLIENT_FLAGS,
  async run(cli) {
    const [nodeId] = cli.expect("[NODE]");
    if (nodeId === "") throw new UsageError("NODE is empty");
    await using client = await connect(cli);
    if (nodeId !== undefined) checkCanLead(nodeId, await client.status());
    const leader = await new Admin(client).transferLeadership(nodeId);
    await cli.print({ leader }, `${leader} is the leader`);
  },
});

/**
 * Checks that a node can become the leader.
 *
 * @throws {DkvError} MEMBERSHIP_REFUSED if the node is unknown, down or no voter yet. The message
 *   lists the nodes that can lead.
 */
function checkCanLead(nodeId: string, { leader, members }: NodeStatus): void {
  // Without a leader, leave the error to the transfer itself, which fails with NO_LEADER.
  if (leader === "") return;
  const running = members.filter(({ suffrage, connected }) =>
    suffrage === "voter" && connected
  ).map((member) => member.nodeId);
  if (running.includes(nodeId)) return;
  const member = members.find((member) => member.nodeId === nodeId);
  const reason = member === undefined
    ? "the cluster has no such node"
    : member.connected
    ? "it is still copying the data"
    : "it isn't running";
  throw new DkvError(
    "MEMBERSHIP_REFUSED",
    `${nodeId} cannot lead: ${reason}. Running nodes: ${running.join(", ")}`,
  );
}

/** The actions of `dkv upgrade`. The value is true if the action changes the cluster. */
const UPGRADE_ACTIONS = { "[status]": false, "finalize": true };

export const upgrade = command({
  ...formsOf(UPGRADE_ACTIONS),
  about: "show or finish an upgrade of the nodes",
  details: [
    "Restart the nodes with the new release, one at a time. They keep the formats of the old release, so you can go back.",
    "finalize turns on the new formats and features. It needs all members running the new release, and cannot be undone.",
  ],
  examples: ["dkv upgrade", "dkv upgrade finalize"],
  flags: CLIENT_FLAGS,
  async run(cli) {
    const [finalizes] = cli.action(UPGRADE_ACTIONS);
    await using client = await connect(cli);
    if (finalizes) await new Admin(client).finalizeUpgrade();
    const { summary, ...json } = upgradeOf(await pollVersions(cli));
    const cells = json.nodes.map(({ nodeId, release, clusterVersionMax }) =>
      release === null
        ? [nodeId, "unreachable"]
        : [nodeId, release, `up to ${clusterVersionMax}`]
    );
    const lines = table(["NODE", "RELEASE", "CLUSTER VERSIONS"], cells);
    await cli.print(json, [summary, ...finalizes ? [] : lines]);
  },
});

/** @throws {DkvError} AUTH_REQUIRED, UNREACHABLE */
async function pollVersions(cli: Invocation): Promise<NodeRow[]> {
  const rows = await pollMembers(cli);
  const statuses = rows.flatMap(({ status }) => status ?? []);
  if (statuses.length === 0) {
    throw new DkvError("UNREACHABLE", "No node has sent its status in time");
  }
  if (!statuses.some(isLimited)) return rows;
  const text = "Log in to see the versions of the nodes";
  throw new DkvError("AUTH_REQUIRED", text);
}
