/**
 * The web console's page Overview, with the state of the cluster. It needs no majority: the node
 * that served it asks each other node for its own status.
 *
 * It shows up to ten of the warnings of `dkv status`. Without a majority, the role of each replica
 * is unknown. The busiest keys and slowest requests are the same as in `dkv top`. A node remembers
 * five minutes of statistics and 200 lines of its log, until it restarts.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useRef } from "preact/hooks";
import { formatCount } from "../base/encoding/text.ts";
import { hasCode } from "../base/errors.ts";
import type {
  Activity,
  ActivityEvent,
  ActivitySample,
} from "../client/admin.ts";
import {
  isFine,
  type MemberCondition,
  membersOf,
  type NodeRow,
  summaryOf,
  UNREACHABLE,
} from "../client/admin/cluster_summary.ts";
import type { StatusOptions } from "../client/admin/single_node.ts";
import { firstWarningsOf } from "../client/admin/warnings.ts";
import type {
  DatabaseInfo,
  DatabaseList,
  ShardPlace,
} from "../client/databases/databases.ts";
import { isLimited, type NodeStatus } from "../proto/formats/node_status.ts";
import { node } from "./api.ts";
import { Chart } from "./chart.ts";
import { nextStepsOf, withDown } from "./next_steps.ts";
import { Top } from "./top.ts";
import {
  capitalized,
  durationText,
  latencyText,
  sizeText,
  timeText,
} from "./units.ts";
import {
  ACTIONS_COLUMN,
  badge,
  card,
  columns,
  empty,
  grid,
  note,
  numberColumn,
  type PageProps,
  tags,
  useLoad,
  when,
} from "./view.ts";

const { div, h1, li, ol, p, span, strong, time } = tags;

/** How long to wait for a node's response, as in `dkv status`. */
const TIMEOUT_MS = 2000;
export const POLL = { everyMs: 2000 };
/** How many seconds the charts cover. */
const WINDOW_S = 300;
const EVENTS_MAX = 200;
/**
 * A node takes a sample every second. An older sample than this means that the node was down or
 * stalled, and is left out of the charts.
 */
const SAMPLE_AGE_MS_MAX = 2500;

/** A signal that also aborts after {@linkcode TIMEOUT_MS}. */
function soon(signal: AbortSignal): AbortSignal {
  return AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]);
}

export async function statusOf(
  { signal, ...target }: StatusOptions & { signal: AbortSignal },
): Promise<NodeStatus> {
  const options = { ...target, signal: soon(signal) };
  return await node.status(options);
}

/** The status of all members, as `dkv status` polls it. */
export async function pollMembers(signal: AbortSignal): Promise<NodeRow[]> {
  const rows = await askMembers(signal, []);
  const silent = membersOf(rows).filter(({ address, isRunning }) =>
    isRunning &&
    rows.some((row) =>
      row.address === address && !row.status && !row.hasResponded
    )
  );
  if (silent.length === 0) return rows;
  // A node that counts as running hasn't responded. The other nodes responded before it timed out,
  // so their statuses may be outdated. Ask them again, without waiting for the silent node.
  return await askMembers(signal, silent.map(({ nodeId }) => nodeId));
}

async function askMembers(
  signal: AbortSignal,
  skippedIds: readonly string[],
): Promise<NodeRow[]> {
  const options = { database: "default", signal };
  const own = await statusOf(options);
  const rows = await Promise.all(
    own.members.map(async ({ nodeId, address, connected }) => {
      if (nodeId === own.nodeId) return { address, status: own };
      if (!connected || skippedIds.includes(nodeId)) {
        return { address, error: UNREACHABLE };
      }
      try {
        return { address, status: await statusOf({ ...options, nodeId }) };
      } catch (error) {
        return hasCode(error, "NO_LEADER")
          ? { address, error: error.message, hasResponded: true }
          : { address, error: UNREACHABLE };
      }
    }),
  );
  // A status that is limited to role and health lists no members. This node then gets its own row.
  return rows.some(({ status }) => status)
    ? rows
    : [{ address: "", status: own }, ...rows];
}

/** The leader of the database default. */
export function leaderOf(rows: readonly NodeRow[]): string | undefined {
  return rows.find(({ status }) => status?.role === "leader")?.status?.nodeId;
}

function downOf(rows: readonly NodeRow[]): string[] {
  return membersOf(rows).flatMap((member) =>
    member.isRunning ? [] : member.nodeId
  );
}

export function Overview(
  { databases, drainingNodes, restoring }: PageProps,
): ComponentChildren {
  const members = useLoad(pollMembers, [], POLL);
  const rows = members.data ?? [];
  const running = rows.flatMap(({ status }) => status?.nodeId ?? []);
  // The page keeps the events of a node that has gone down, because they often explain why.
  const known = useRef(new Map<string, Activity>()).current;
  const load = (signal: AbortSignal) => addActivity(known, running, signal);
  const activity = useLoad(load, [running.length > 0], POLL);
  if (members.error) {
    const title = hasCode(members.error, "NO_LEADER")
      ? "This node is not ready."
      : "No response from this node.";
    return verdict("bad", title, [members.error.message]);
  }
  if (members.data === undefined) return verdict("plain", "Loading…", []);
  // False if the nodes tell this user only their roles and their health.
  const mayLook = rows.some(({ status }) => status && !isLimited(status));
  const list = { databases, drainingNodes, restoring };
  return [
    headline(rows, { mayLook, list }),
    columns(
      card("Nodes", null, nodeTable(rows)),
      mayLook && card("Replicas", legend(), replicaMap(rows, databases)),
    ),
    activity.error
      ? card("Activity", null, when(activity, () => null))
      : when(activity, activityView),
    h(Top, null),
  ];
}

/** Adds the new activity of each given node to `known`, and returns `known`. */
async function addActivity(
  known: Map<string, Activity>,
  nodeIds: readonly string[],
  signal: AbortSignal,
): Promise<Map<string, Activity>> {
  const add = async (nodeId: string) => {
    const { samples = [], events = [] } = known.get(nodeId) ?? {};
    const sinceMs = samples.at(-1)?.timeMs ?? 0;
    const isOlder = ({ timeMs }: { timeMs: number }) => timeMs < sinceMs;
    const options = { sinceMs, signal: soon(signal) };
    const added = await node.cluster.activity(nodeId, options);
    known.set(nodeId, {
      samples: [...samples.filter(isOlder), ...added.samples].slice(-WINDOW_S),
      events: [...events.filter(isOlder), ...added.events].slice(-EVENTS_MAX),
    });
  };
  // Only a missing permission is reported here. If a node fails in another way, the table of nodes
  // shows that.
  const ifForbidden = (error: unknown) => {
    if (hasCode(error, "PERMISSION_DENIED")) throw error;
  };
  await Promise.all(nodeIds.map((nodeId) => add(nodeId).catch(ifForbidden)));
  return known;
}

function verdict(tone: string, title: string, notes: readonly string[]): VNode {
  return div(
    { class: `verdict ${tone}`, role: "status" },
    h1(null, title),
    notes.map((text) => p(null, text)),
  );
}

function headline(
  rows: readonly NodeRow[],
  { mayLook, list }: { mayLook: boolean; list: DatabaseList },
): VNode {
  const summary = summaryOf(rows)!;
  const { text, acceptsWrites, isWarning } = summary;
  const statuses = rows.flatMap(({ status }) => status ?? []);
  if (!mayLook) {
    const isReady = statuses.some(({ notReady }) => notReady === "");
    return verdict(
      acceptsWrites ? "good" : "bad",
      isReady ? "Accepts writes." : "Does not accept writes.",
      statuses.flatMap(({ notReady, warning }) => notReady || warning || []),
    );
  }
  const members = membersOf(rows);
  const databases = list.databases.map((database) =>
    withDown(database, downOf(rows))
  );
  const notes = [
    ...nextStepsOf(summary, { members, databases }),
    ...firstWarningsOf(rows, { ...list, databases }),
  ];
  const isHealthy = isFine(summary) && notes.length === 0 &&
    members.every(({ problem }) => problem === "");
  const sentence = `${isWarning ? text : capitalized(text)}.`;
  if (isHealthy) return verdict("good", `Healthy. ${sentence}`, []);
  if (!acceptsWrites && notes.length === 0) {
    notes.push(
      "The events below may show the cause. docs/operations.md says what to do about each cause.",
    );
  }
  return verdict(acceptsWrites ? "warn" : "bad", sentence, notes);
}

/** The table of all members. With `actionsOf`, it has a column for buttons. */
export function nodeTable(
  rows: readonly NodeRow[],
  actionsOf?: (member: MemberCondition) => ComponentChildren,
): VNode {
  // Only a leader knows the latest commit index.
  const isLed = leaderOf(rows) !== undefined;
  const newest = Math.max(...rows.map((row) => row.status?.commitIndex ?? 0));
  const cells = membersOf(rows).map((member) => {
    const { nodeId, address, zone, reason, problem, isRunning } = member;
    const { status } = rows.find((row) => row.status?.nodeId === nodeId) ?? {};
    const role = status?.role ?? "running";
    const state = problem
      ? badge(member.label ?? problem, isRunning ? "warn" : "bad")
      : badge(role, role === "leader" ? "good" : "plain");
    const detail = reason ?? status?.notReady;
    const lag = status && isLed && Math.max(0, newest - status.appliedIndex);
    return [
      [
        strong(null, nodeId),
        note(
          [address, zone && `zone ${zone}`, status?.version].filter(Boolean)
            .join(" · "),
        ),
      ],
      [state, detail && note(detail)],
      typeof lag === "number" ? formatCount(lag) : "–",
      status ? sizeText(status.dataBytes ?? status.diskBytes) : "–",
      status?.availableBytes === undefined
        ? "–"
        : sizeText(status.availableBytes),
      status ? durationText(status.uptimeMs) : "–",
      ...actionsOf ? [actionsOf(member)] : [],
    ];
  });
  const headings = [
    "Node",
    "State",
    numberColumn("Lag"),
    numberColumn("Size"),
    numberColumn("Free"),
    numberColumn("Up for"),
  ];
  const none =
    "To see the nodes, you need a permission in the database named default.";
  return grid(actionsOf ? [...headings, ACTIONS_COLUMN] : headings, cells, {
    none,
  });
}

function legend(): ComponentChildren {
  return ["leader", "follower", "missing", "unknown"].map((kind) =>
    span({ class: "note" }, span({ class: `replica ${kind}` }), ` ${kind}`)
  );
}

/**
 * A table of databases and nodes, with a colored square for each replica. A replica's role is shown
 * as unknown unless its group has a running leader and a running majority.
 */
function replicaMap(
  rows: readonly NodeRow[],
  databases: readonly DatabaseInfo[],
): VNode {
  const nodes = membersOf(rows).map(({ nodeId }) => nodeId);
  const down = downOf(rows);
  const replicas = membersOf(rows).flatMap((member) =>
    member.isVoter ? member.nodeId : []
  );
  // The group of `default`, for which the list of databases has no shards.
  const main = {
    nodes: replicas,
    unavailable: down,
    leader: leaderOf(rows) ?? "",
  };
  type Group = Pick<ShardPlace, keyof typeof main>;
  const kindOf = (
    { nodes: replicas, unavailable, leader }: Group,
    node: string,
  ) => {
    const missing = [...down, ...unavailable];
    const up = replicas.filter((replica) => !missing.includes(replica));
    if (!up.includes(node)) return "missing";
    if (!up.includes(leader) || 2 * up.length <= replicas.length) {
      return "unknown";
    }
    return node === leader ? "leader" : "follower";
  };
  const cell = (groups: readonly Group[], node: string) => {
    const kinds = groups.filter(({ nodes }) => nodes.includes(node))
      .map((group) => kindOf(group, node));
    const counts = Array.from(
      Map.groupBy(kinds, (kind) => kind),
      ([kind, all]) => `${kind}: ${all.length}`,
    );
    const title = counts.join(", ") || "no replicas";
    return div(
      { class: "replicas", role: "img", title },
      kinds.map((kind) => span({ class: `replica ${kind}` })),
    );
  };
  return grid(
    ["Database", ...nodes],
    databases.map(({ name, shards }) => [
      [name, shards.some(({ isMoving }) => isMoving) && [" ", badge("moving")]],
      ...nodes.map((node) => cell(shards.length === 0 ? [main] : shards, node)),
    ]),
  );
}

type NodeEvent = ActivityEvent & { readonly nodeId: string };

/** The events of all nodes, the newest first. */
function eventsOf(known: ReadonlyMap<string, Activity>): NodeEvent[] {
  return [...known].flatMap(([nodeId, { events }]) =>
    events.map((event) => ({ nodeId, ...event }))
  )
    .sort((a, b) => b.timeMs - a.timeMs).slice(0, EVENTS_MAX);
}

function isNotable({ level, isElection }: ActivityEvent): boolean {
  return level !== "info" || isElection;
}

/**
 * The elections and warnings of the nodes that respond. Rejects for users without the role
 * root.
 */
export async function notableEvents(signal: AbortSignal): Promise<NodeEvent[]> {
  const { members } = await statusOf({ database: "default", signal });
  const nodeIds = members.map(({ nodeId }) => nodeId);
  const known = await addActivity(new Map(), nodeIds, signal);
  return eventsOf(known).filter(isNotable);
}

function activityView(known: ReadonlyMap<string, Activity>): ComponentChildren {
  const events = eventsOf(known);
  const marks = events.filter(isNotable).map(({ timeMs }) => timeMs / 1000);
  const { times, rates, medians, slow } = curvesOf([...known.values()]);
  const median = medians.at(-1);
  const throughput = h(Chart, {
    description: `${rates.at(-1) ?? 0} requests per second`,
    names: ["Requests per second"],
    data: [times, rates],
    marks,
    format: formatCount,
  });
  const latency = h(Chart, {
    description: median
      ? `Half of the requests take at most ${latencyText(median)}`
      : "No requests",
    names: ["Median", "99th percentile"],
    data: [times, medians, slow],
    marks,
    format: latencyText,
    isLogarithmic: true,
  });
  const charts = [
    card("Throughput", null, throughput),
    card("Latency", null, latency),
  ];
  const hint = note("Dashed lines in the charts mark elections and warnings");
  return [columns(charts), card("Events", hint, eventList(events))];
}

export function eventList(events: readonly NodeEvent[]): VNode {
  if (events.length === 0) {
    return empty("The nodes haven't logged any events yet.");
  }
  const lines = events.map(({ timeMs, nodeId, level, text }) =>
    li(
      { class: level },
      time(null, timeText(timeMs)),
      strong(null, nodeId),
      span(null, text),
    )
  );
  return ol({ class: "events", tabIndex: 0 }, lines);
}

/**
 * Combines the samples of all nodes into the curves of the charts. For each second, they have the
 * sum of the request rates, the mean of the median latencies weighted by these rates, and the worst
 * 99th percentile.
 */
function curvesOf(nodes: readonly Activity[]) {
  const allS = nodes.flatMap(({ samples }) =>
    samples.map(({ timeMs }) => Math.ceil(timeMs / 1000))
  );
  const lastS = Math.max(0, ...allS) || Math.ceil(Date.now() / 1000);
  const length = Math.max(
    30,
    Math.min(WINDOW_S, lastS - Math.min(...allS) + 1),
  );
  const times = Array.from({ length }, (_, at) => lastS - length + 1 + at);
  const column = (): (number | null)[] => times.map(() => null);
  const [rates, medians, slow] = [column(), column(), column()];
  for (const [at, timeS] of times.entries()) {
    const all = nodes.flatMap(({ samples }) =>
      samples.findLast(({ timeMs }) => timeMs <= 1000 * timeS) ?? []
    ).filter(({ timeMs }) => 1000 * timeS - timeMs <= SAMPLE_AGE_MS_MAX);
    const sum = (part: (sample: ActivitySample) => number) =>
      all.reduce((sum, sample) => sum + part(sample), 0);
    const rate = sum((sample) => sample.requestsPerSecond);
    if (all.length > 0) rates[at] = rate;
    if (rate === 0) continue;
    medians[at] = sum((sample) => sample.medianUs * sample.requestsPerSecond) /
      rate;
    slow[at] = Math.max(...all.map(({ slowUs }) => slowUs));
  }
  return { times, rates, medians, slow };
}
