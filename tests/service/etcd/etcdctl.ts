/**
 * Runs etcdctl commands on two servers and compares output and exit status, except for what is
 * different on every server: ids, addresses, sizes and times.
 *
 * @module
 */

import { run } from "../../harness/programs.ts";
import { type Outcome, spawn } from "../../harness/outcome.ts";
import { linesOf } from "../../harness/lines.ts";
import { signalTo } from "../../../cli/terminal.ts";

/** A command. */
export interface Command {
  /** A string is split at spaces. `$name` is replaced by what an earlier command has captured. */
  readonly args: string | readonly string[];
  /** Its standard input. */
  readonly input?: string;
  /** Captures a part of the output for later commands: `["lease", /lease (\w+)/]`. */
  readonly capture?: readonly [name: string, regexp: RegExp];
  /** For a command that does not end by itself: it is stopped after this many lines. */
  readonly untilLines?: number;
  /** Removes further parts of the output that may differ. */
  readonly strip?: (text: string) => string;
}

/** A command, or just its arguments. */
export type CommandLike = Command | string;

/** Commands that may run concurrently. */
export type Group = readonly CommandLike[];

/** How many commands of a group run at the same time. */
const CONCURRENT = 4;
/** How long a command with `untilLines` may take to print them. */
const LINES_MS_MAX = 10_000;

const REPLACEMENTS: readonly (readonly [RegExp, string])[] = [
  // Debian's etcdctl draws tables with the box characters of Unicode, unlike other builds.
  [/│/g, "|"],
  [/[\u2500-\u253f]/g, "-"],
  // The client's log lines.
  [/^\{"level":.*\n/gm, ""],
  [/127\.0\.0\.1:\d+/g, "ADDRESS"],
  [/"(cluster_id|member_id|raft_term)":\d+/g, '"$1":0'],
  [/"(ClusterID|MemberID|RaftTerm)" : \d+/g, '"$1" : 0'],
  // Ids of leases and members: decimal in JSON and fields, hexadecimal elsewhere. They have no
  // leading zeros, so their lengths vary, and the decimal ones come first because they look
  // hexadecimal too.
  [/("\w+" ?: ?)\d{11,20}\b/g, "$10"],
  [/ *\b[0-9a-f]{11,16}\b/g, " ID"],
  [/took = \S+/g, "took = TIME"],
  [/remaining\(\d+s\)/g, "remaining(TIME)"],
  [/"ttl":\d+/g, '"ttl":0'],
];

/**
 * Lists whose order varies from run to run in etcd, with their separators: the keys of a lease,
 * which come from a hash table, and members, whose ids depend on the time. They are sorted before
 * they are compared.
 */
const IN_ANY_ORDER: readonly (readonly [RegExp, string])[] = [
  [/attached keys\(\[(.*?)\]\)/g, " "],
  [/ETCD_INITIAL_CLUSTER="(.*?)"/g, ","],
  [/((?: ID, (?:un)?started, .*\n?)+)/g, "\n"],
];

/** Runs etcdctl on one server and keeps what the commands have captured. */
export class Etcdctl {
  readonly address: string;
  readonly #captured = new Map<string, string>();

  /** Commands may write to `dir`, which they refer to as `$dir`. */
  constructor(address: string, { dir }: { dir: string }) {
    this.address = address;
    this.#captured.set("dir", dir);
  }

  /** Runs a command and returns its normalized output and exit status. */
  async run(like: CommandLike): Promise<string> {
    const command = typeof like === "string" ? { args: like } : like;
    const args = this.#args(command);
    const { untilLines, strip = (text) => text } = command;
    const input = command.input && this.#expand(command.input);
    const { code, stdout: out, stderr } = untilLines === undefined
      ? await run("etcdctl", args, { input })
      : await runUntil(args, { input, untilLines });
    if (command.capture !== undefined) {
      const [name, regexp] = command.capture;
      this.#captured.set(name, regexp.exec(out)?.[1] ?? "nothing");
    }
    const text = `${out}── exit ${code}\n${stderr}`;
    const dir = this.#captured.get("dir") ?? "";
    return strip(normalize(text.replaceAll(dir, "DIR")));
  }

  #args({ args }: Command): string[] {
    const list = typeof args === "string" ? args.split(" ") : args;
    return [
      `--endpoints=${this.address}`,
      ...list.map((arg) => this.#expand(arg)),
    ];
  }

  /** Replaces `$name` by what was captured. Other names are left to the shell. */
  #expand(text: string): string {
    return text.replace(
      /\$(\w+)/g,
      (all, name) => this.#captured.get(name) ?? all,
    );
  }
}

/** Runs all groups on both servers, one group after the other, and describes each difference. */
export async function compareCommands(
  groups: readonly Group[],
  [left, right]: readonly [Etcdctl, Etcdctl],
): Promise<string[]> {
  const runAll = async (ctl: Etcdctl): Promise<string[]> => {
    const texts: string[] = [];
    for (const group of groups) {
      for (let at = 0; at < group.length; at += CONCURRENT) {
        const some = group.slice(at, at + CONCURRENT);
        texts.push(...await Promise.all(some.map((like) => ctl.run(like))));
      }
    }
    return texts;
  };
  const [lefts, rights] = await Promise.all([runAll(left), runAll(right)]);
  return groups.flat().flatMap((like, at) => {
    const [l = "", r = ""] = [lefts[at], rights[at]];
    if (l === r) return [];
    return `etcdctl ${commandText(like)}\n── etcd\n${l}── dkv\n${r}`;
  });
}

/** A command as one would type it in a shell. */
export function commandText(like: CommandLike): string {
  const { args, input } = typeof like === "string" ? { args: like } : like;
  const line = typeof args === "string" ? args : args.join(" ");
  return input === undefined ? line : `${line} <<< ${JSON.stringify(input)}`;
}

/** Runs a command until it has printed enough lines, then sends it SIGTERM. */
async function runUntil(
  args: readonly string[],
  { untilLines, input = "" }: { untilLines: number; input: string | undefined },
): Promise<Omit<Outcome, "success">> {
  const child = spawn(args, { command: "etcdctl", input });
  const writer = child.stdin.getWriter();
  await writer.write(new TextEncoder().encode(input)).catch(() => {});
  const timer = setTimeout(() => signalTo(child, "SIGKILL"), LINES_MS_MAX);
  const stderr = new Response(child.stderr).text();
  const lines: string[] = [];
  for await (const line of linesOf(child.stdout)) {
    if (lines.push(`${line}\n`) === untilLines) signalTo(child, "SIGTERM");
  }
  clearTimeout(timer);
  await child.status;
  await writer.close().catch(() => {});
  // The exit status after a signal varies.
  return { code: 0, stdout: lines.join(""), stderr: await stderr };
}

/** Output without what is different on every server. */
export function normalize(text: string): string {
  const replaced = REPLACEMENTS.reduce(
    (rest, [regexp, otherwise]) => rest.replace(regexp, otherwise),
    text,
  );
  return IN_ANY_ORDER.reduce(
    (rest, [regexp, separator]) =>
      rest.replace(
        regexp,
        (all, list: string) =>
          all.replace(list, () => list.split(separator).sort().join(separator)),
      ),
    replaced,
  );
}
