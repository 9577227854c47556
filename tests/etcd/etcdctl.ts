/**
 * Runs etcdctl commands on two servers and compares output and exit status, except for what is
 * different on every server: ids, addresses, sizes and times.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { type Outcome, run } from "../harness/programs.ts";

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

/** The output of a command on both servers. */
export interface CommandDifference {
  readonly command: string;
  readonly left: string;
  readonly right: string;
}

/** How many commands of a group run at the same time. */
const CONCURRENT = 4;
/** How long a command with `untilLines` may take to print them. */
const LINES_MS_MAX = 10_000;

const REPLACEMENTS: readonly (readonly [RegExp, string])[] = [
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
    const input = command.input === undefined
      ? {}
      : { input: this.#expand(command.input) };
    const { code, stdout, stderr } = command.untilLines === undefined
      ? await run("etcdctl", args, input)
      : await runUntil(args, { ...input, untilLines: command.untilLines });
    const out = latin1(stdout);
    if (command.capture !== undefined) {
      const [name, regexp] = command.capture;
      this.#captured.set(name, regexp.exec(out)?.[1] ?? "nothing");
    }
    const text = `${out}── exit ${code}\n${latin1(stderr)}`;
    const dir = this.#captured.get("dir") ?? "";
    return (command.strip ?? same)(normalize(text.replaceAll(dir, "DIR")));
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

/** Runs all groups on both servers, one group after the other, and returns the differences. */
export async function compareCommands(
  groups: readonly Group[],
  [left, right]: readonly [Etcdctl, Etcdctl],
): Promise<CommandDifference[]> {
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
    return l === r ? [] : [{ command: commandText(like), left: l, right: r }];
  });
}

/** A command as one would type it in a shell. */
export function commandText(like: CommandLike): string {
  const { args, input } = typeof like === "string" ? { args: like } : like;
  const line = typeof args === "string" ? args : args.join(" ");
  return input === undefined ? line : `${line} <<< ${JSON.stringify(input)}`;
}

/** Describes differences in several lines of text. */
export function describe(differences: readonly CommandDifference[]): string {
  return differences.map(({ command, left, right }) =>
    `etcdctl ${command}\n── etcd\n${left}── dkv\n${right}`
  ).join("\n");
}

/** Runs a command until it has printed enough lines, then sends it SIGTERM. */
async function runUntil(
  args: readonly string[],
  { untilLines, input }: { untilLines: number; input?: string },
): Promise<Outcome> {
  const child = new Deno.Command("etcdctl", {
    args: [...args],
    env: { ETCDCTL_API: "3" },
    stdin: "piped",
    stdout: "piped",
    stderr: "piped",
  }).spawn();
  const writer = child.stdin.getWriter();
  if (input !== undefined) {
    await writer.write(new TextEncoder().encode(input));
  }
  const end = (signal: Deno.Signal) => {
    try {
      child.kill(signal);
    } catch (error) {
      // It has already exited.
      if (!(error instanceof TypeError)) throw error;
    }
  };
  const timer = setTimeout(() => end("SIGKILL"), LINES_MS_MAX);
  const stderr = new Response(child.stderr).bytes();
  const chunks: Uint8Array[] = [];
  let lines = 0;
  for await (const chunk of child.stdout) {
    chunks.push(chunk);
    const before = lines;
    lines += chunk.filter((byte) => byte === 10).length;
    if (before < untilLines && lines >= untilLines) end("SIGTERM");
  }
  clearTimeout(timer);
  await child.status;
  await writer.close().catch(() => {});
  return {
    // The exit status after a signal varies.
    code: 0,
    stdout: new Uint8Array(await new Blob(chunks as BlobPart[]).arrayBuffer()),
    stderr: await stderr,
  };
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

function same(text: string): string {
  return text;
}

/**
 * Debian's etcdctl draws tables with the box characters of Unicode. They become the characters that
 * other builds use.
 */
function latin1(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("latin1")
    .replaceAll("\xe2\x94\x82", "|").replace(/\xe2\x94./g, "-");
}
