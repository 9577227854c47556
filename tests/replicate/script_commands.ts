/**
 * The commands of the golden scripts in `tests/replicate/scripts/`, which control a small cluster.
 *
 * ```text
 * nodes 3 [learners=4,5] [extra=6] [limit=N…]  replicas 1, 2, 3; extra ones run but aren't members
 * elect 1                       campaign and deliver all messages, without output
 * campaign 1 | tick 1 10 | propose 1 a b | read 2 id=7 | transfer 1 2 | unreachable 1 2
 * delayed 1 2 10                10 ticks of replica 1, while the messages of 2 are late
 * configure 1 add=4 promote=4 demote=3 remove=3
 * deliver                       delivers messages until none are left
 * deliver 1->2 … [type=vote]    delivers the matching messages that are in flight now
 * settle                        like deliver, but doesn't print messages and disk writes
 * drop [1->2 …]                 drops messages in flight; "2->*" and "*->2" match all links
 * cut 1->2 … | cut 2 | heal     drops messages on delivery, until heal
 * repeat 1->2                   duplicates the last message in flight on a link
 * disk 1 manual|auto | persist 1 | persisted 1 index=3 term=1
 * crash 2 | restart 2 | compact 1 5 | snapshot 1->3 [fail] | snapshots manual
 * status | log | progress 1 | queue
 * ```
 *
 * `tick` with a count prints as little as `settle`.
 *
 * @module
 */

import { unreachable } from "../../base/errors.ts";
import type {
  Configuration,
  LogEntry,
  MemberId,
  Message,
} from "../../replicate/message.ts";
import { simpleConfiguration } from "../../replicate/members.ts";
import type { Effect } from "../../replicate/effect.ts";
import type { Command, Handle } from "../harness/golden.ts";
import { TestCluster, type TestLimits } from "./cluster.ts";

/** Creates a handler for one script. */
export function scriptHandler(): Handle {
  const script = new Script();
  return (command) => script.run(command);
}

class Script {
  #cluster: TestCluster | null = null;
  #lines: string[] = [];
  /** Print only roles, applied entries and results. */
  #isBrief = false;
  #cuts = new Set<string>();

  run(command: Command): readonly string[] {
    this.#lines = [];
    if (command.name === "nodes") this.#nodes(command);
    else this.#drive(command, this.#cluster!);
    return this.#lines;
  }

  #nodes({ words, options }: Command): void {
    const limits = Object.fromEntries(
      [...options].map(([key, value]) => [key, Number(value)]),
    ) as Partial<TestLimits>;
    const voters = Array.from(
      { length: Number(words[0]) },
      (_, i) => `${i + 1}`,
    );
    const learners = options.get("learners")?.split(",") ?? [];
    const extra = options.get("extra")?.split(",") ?? [];
    const cluster = new TestCluster(
      limits,
      (id, effect) => this.#print(id, effect),
    );
    this.#cluster = cluster;
    const configuration = simpleConfiguration(voters, learners);
    for (const id of [...voters, ...learners, ...extra]) {
      cluster.add(id, configuration);
    }
  }

  #drive({ name, words, options }: Command, cluster: TestCluster): void {
    const [first = "", second = ""] = words;
    switch (name) {
      case "deliver":
        return this.#deliver(words, options.get("type"));
      case "settle":
        this.#isBrief = true;
        this.#deliver([], undefined);
        this.#isBrief = false;
        return;
      case "elect":
        cluster.turn(first, { type: "campaign" });
        this.#deliver([], undefined);
        return void this.#lines.splice(0);
      case "drop":
        cluster.queue = cluster.queue.filter((m) => !matches(m, words));
        return;
      case "cut":
        for (const link of words) this.#cuts.add(link);
        return;
      case "heal":
        return this.#cuts.clear();
      case "repeat": {
        const again = cluster.queue.filter((m) => matches(m, words)).at(-1);
        if (again !== undefined) cluster.queue.push(again);
        return;
      }
      case "disk":
        cluster.node(first).syncsItself = second === "auto";
        return;
      case "persist":
        return cluster.persist(first);
      case "crash":
        return cluster.crash(first);
      case "restart":
        return cluster.start(first);
      case "compact":
        cluster.compact(first, Number(second));
        return cluster.turn(first);
      case "snapshots":
        cluster.sendsSnapshots = first === "auto";
        return;
      case "snapshot": {
        const [from = "", to = ""] = first.split("->");
        return cluster.ship(from, { to, ok: second !== "fail" });
      }
      case "status":
        return this.#status();
      case "log":
        for (const { id, disk } of cluster.nodes.values()) {
          const { base, entries } = disk.written;
          this.#lines.push(
            `${id}: after ${base.index}/${base.term} ${entriesText(entries)}`,
          );
        }
        return;
      case "progress":
        for (const [id, p] of cluster.replica(first).progress()) {
          this.#lines.push(`${id}: ${p.state} match=${p.match} next=${p.next}`);
        }
        return;
      case "queue":
        this.#lines.push(...cluster.queue.map(messageText));
        return;
      default:
        return this.#input({ name, words, options }, cluster);
    }
  }

  #input({ name, words, options }: Command, cluster: TestCluster): void {
    const [id = "", second = "", ...rest] = words;
    const list = (key: string) => options.get(key)?.split(",") ?? [];
    switch (name) {
      case "tick":
        this.#isBrief = Number(second || 1) > 1;
        for (let i = 0; i < Number(second || 1); i += 1) {
          cluster.turn(id, { type: "tick" });
        }
        this.#isBrief = false;
        return;
      case "delayed":
        this.#isBrief = true;
        for (let i = 0; i < Number(rest[0]); i += 1) {
          cluster.turn(
            id,
            { type: "delayed", member: second },
            { type: "tick" },
          );
        }
        this.#isBrief = false;
        return;
      case "campaign":
        return cluster.turn(id, { type: "campaign" });
      case "propose": {
        const bytes = Number(options.get("bytes") ?? 0);
        const inputs = [second, ...rest].map((text) => ({
          type: "propose" as const,
          data: new TextEncoder().encode(text.padEnd(bytes, ".")),
        }));
        return cluster.turn(id, ...inputs);
      }
      case "read": {
        const reads = options.get("id")!.split(",").map((text) => ({
          type: "read" as const,
          id: Number(text),
        }));
        return cluster.turn(id, ...reads);
      }
      case "transfer":
        return cluster.turn(id, { type: "transfer", target: second || null });
      case "unreachable":
        return cluster.turn(id, { type: "unreachable", member: second });
      case "persisted":
        return cluster.turn(id, {
          type: "persisted",
          term: Number(options.get("term")),
          index: Number(options.get("index")),
        });
      case "configure":
        return cluster.turn(id, {
          type: "configure",
          change: {
            addLearners: list("add"),
            promote: list("promote"),
            demote: list("demote"),
            remove: list("remove"),
          },
        });
      default:
        throw new Error(`Unknown command ${name}`);
    }
  }

  #deliver(links: readonly string[], type: string | undefined): void {
    const cluster = this.#cluster!;
    const isMeant = (m: Message) =>
      (links.length === 0 || matches(m, links)) &&
      (type === undefined || m.type === type);
    const onlyNow = links.length > 0 || type !== undefined;
    let batch = cluster.queue.filter(isMeant);
    for (let i = 0; batch.length > 0; i += 1) {
      if (i > 200) throw new Error("The messages do not come to an end");
      cluster.queue = cluster.queue.filter((m) => !batch.includes(m));
      for (const message of batch) {
        if (!this.#isCut(message)) cluster.deliver(message);
      }
      batch = onlyNow ? [] : cluster.queue.filter(isMeant);
    }
  }

  #isCut(message: Message): boolean {
    return this.#cuts.size > 0 && matches(message, [...this.#cuts]);
  }

  #status(): void {
    for (const { id, replica } of this.#cluster!.nodes.values()) {
      if (replica === null) {
        this.#lines.push(`${id}: down`);
        continue;
      }
      const { role, term, leader, commit, applied, lastIndex } = replica;
      this.#lines.push(
        `${id}: ${role} term=${term} leader=${
          leader ?? "-"
        } last=${lastIndex}` +
          ` commit=${commit} applied=${applied}`,
      );
    }
  }

  #print(id: MemberId, effect: Effect): void {
    const text = effectText(id, effect, this.#isBrief);
    if (text !== null) this.#lines.push(text);
  }
}

/** `1->2` matches one link, `2` every link of a node, `2->*` and `*->2` one direction of them. */
function matches({ from, to }: Message, links: readonly string[]): boolean {
  if (links.length === 0) return true;
  return links.some((link) => {
    const [a = "", b] = link.split("->");
    if (b === undefined) return from === a || to === a;
    return (a === "*" || a === from) && (b === "*" || b === to);
  });
}

/** Formats an effect; null if it is left out when `isBrief`. */
export function effectText(
  id: MemberId,
  effect: Effect,
  isBrief: boolean,
): string | null {
  switch (effect.type) {
    case "send":
      return isBrief ? null : messageText(effect.message);
    case "sendAfterPersist":
      return isBrief
        ? null
        : `${id}: after disk: ${messageText(effect.message)}`;
    case "persist":
      return isBrief ? null : persistText(id, effect);
    case "apply":
      return `${id}: apply ${entriesText(effect.entries)}`;
    case "refused":
      return `${id}: refused ${effect.reason}`;
    case "configureRefused":
      return `${id}: configure refused ${effect.code}: ${effect.message}`;
    case "readReady":
      return `${id}: read ${effect.id} ready at ${effect.index}`;
    case "readLost":
      return `${id}: read ${effect.id} lost`;
    case "sendSnapshot":
      return `${id}: send snapshot to ${effect.member}`;
    case "installSnapshot":
      return `${id}: install snapshot ${effect.meta.index}/${effect.meta.term}`;
    case "role":
      return `${id}: role ${effect.role} term=${effect.term} leader=${
        effect.leader ?? "-"
      }`;
    case "configuration":
      return `${id}: configuration ${
        configurationText(effect.configuration)
      } from ${effect.index}`;
    default:
      return unreachable(effect);
  }
}

function persistText(
  id: MemberId,
  { hardState, truncateFrom, entries }: Extract<Effect, { type: "persist" }>,
): string {
  const parts = [`${id}: persist`];
  if (hardState !== null) {
    const { term, vote, commit } = hardState;
    parts.push(`term=${term} vote=${vote ?? "-"} commit=${commit}`);
  }
  if (truncateFrom !== null) parts.push(`truncate from ${truncateFrom}`);
  if (entries.length > 0) parts.push(entriesText(entries));
  return parts.join(" ");
}

function entriesText(entries: readonly LogEntry[]): string {
  return `[${
    entries.map((entry) => {
      const at = `${entry.index}/${entry.term}`;
      if (entry.type === "empty") return at;
      if (entry.type === "batch") {
        const data = new TextDecoder().decode(entry.data);
        return `${at} ${data.replace(/\.+$/, "…")}`;
      }
      return `${at} ${configurationText(entry.configuration)}`;
    }).join(", ")
  }]`;
}

function configurationText(configuration: Configuration): string {
  const { voters, votersOutgoing, learners, learnersNext } = configuration;
  let text = `{${voters.join(" ")}}`;
  if (votersOutgoing.length > 0) text += `&{${votersOutgoing.join(" ")}}`;
  if (learners.length > 0) text += ` learners {${learners.join(" ")}}`;
  if (learnersNext.length > 0) text += ` next {${learnersNext.join(" ")}}`;
  return text;
}

/** Formats a message, as `1->2 vote term=2 last=3/1`. */
export function messageText(message: Message): string {
  const { from, to, term, type } = message;
  return `${from}->${to} ${type} term=${term}${bodyText(message)}`;
}

function bodyText(message: Message): string {
  switch (message.type) {
    case "append": {
      const { previousIndex, previousTerm, entries, commit } = message;
      return ` after=${previousIndex}/${previousTerm} ${
        entriesText(entries)
      } commit=${commit}`;
    }
    case "appendReply":
      return ` index=${message.index}`;
    case "appendReject":
      return ` index=${message.index} hint=${message.hintIndex}/${message.hintTerm}`;
    case "heartbeat":
      return ` commit=${message.commit} round=${message.readRound}`;
    case "heartbeatReply":
      return ` round=${message.readRound}`;
    case "vote":
      return `${message.preVote ? " pre" : ""}${
        message.transfer ? " transfer" : ""
      } last=${message.lastIndex}/${message.lastTerm}`;
    case "voteReply":
      return `${message.preVote ? " pre" : ""} ${
        message.granted ? "granted" : "refused"
      }`;
    case "readIndex":
      return ` id=${message.id}`;
    case "readIndexReply":
      return ` id=${message.id} index=${message.index ?? "-"}`;
    case "snapshot":
      return ` ${message.meta.index}/${message.meta.term} ${
        configurationText(message.meta.configuration)
      }`;
    case "transferLeadership":
      return ` target=${message.target ?? "-"}`;
    default:
      return "";
  }
}
