/**
 * Reads the output of all nodes: counts elections and snapshots, and reports bugs and unexpected
 * exits.
 *
 * @module
 */

import { BECAME_LEADER } from "../../base/monitoring/log.ts";
import { exitText } from "../../cli/launch/launcher.ts";
import type { TestCluster } from "../harness/cluster.ts";

/** Matches output that only a bug can cause. */
const DEFECT_REGEXP =
  /broken invariant|\bdefect\b|its key index (?!has a damaged page)|AssertionError|panicked|Uncaught|^\s+at .*:\d+:\d+\)?$/;
const DAMAGED_REGEXP = /is damaged/;
const AFTER_FULL_DISK_REGEXP =
  /became leader term=(\d+) cause="\S+ handed over, because its disk was full lately"$/;
const SNAPSHOT = "installing a snapshot";
const VIOLATIONS_MAX = 10;

interface Options {
  readonly cluster: TestCluster;
  readonly onViolation: (text: string) => void;
  readonly onLine: (id: string, line: string) => void;
  /** The nodes whose data the test is damaging. */
  readonly damaged: ReadonlySet<string>;
}

export class NodeOutput {
  readonly #options: Options;
  #violations = 0;
  elections = 0;
  snapshots = 0;
  /** The terms of `default` that began with the handover that follows a full disk. */
  readonly termsAfterFullDisk = new Set<number>();

  constructor(options: Options) {
    this.#options = options;
  }

  /** Reads the output of the latest process of a node, from its first line. */
  follow(id: string): void {
    const node = this.#options.cluster.node(id);
    for (const line of node.lines) this.#line(id, line);
    node.follow((line) => {
      if (line !== null) return this.#line(id, line);
      const { exit } = node;
      // Killed or stopped by the test.
      if (exit === null || exit.signal !== null || exit.code === 0) return;
      if (this.#options.damaged.has(id)) return;
      const last = node.lines.at(-1) ?? "";
      this.#violation(`${id} exited by itself with ${exitText(exit)}: ${last}`);
    });
  }

  #line(id: string, line: string): void {
    this.#options.onLine(id, line);
    if (line.includes(BECAME_LEADER)) this.elections++;
    const [, term] = line.match(AFTER_FULL_DISK_REGEXP) ?? [];
    if (term !== undefined) this.termsAfterFullDisk.add(Number(term));
    if (line.includes(SNAPSHOT)) this.snapshots++;
    if (DEFECT_REGEXP.test(line)) this.#violation(`${id} printed: ${line}`);
    if (DAMAGED_REGEXP.test(line) && !this.#options.damaged.has(id)) {
      this.#violation(
        `${id} reports damage that the test hasn't caused: ${line}`,
      );
    }
  }

  #violation(text: string): void {
    if (this.#violations++ < VIOLATIONS_MAX) this.#options.onViolation(text);
  }
}
