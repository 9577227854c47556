/**
 * Reads the output of all nodes: counts elections and snapshots, and reports bugs and unexpected
 * exits.
 *
 * @module
 */

import { BECAME_LEADER, exitText } from "../../cli/launch/launcher.ts";
import type { TestCluster } from "../harness/cluster.ts";

/** Matches output that only a bug can cause. */
const DEFECT_REGEXP =
  /broken invariant|\bdefect\b|AssertionError|panicked|Uncaught|^\s+at .*:\d+:\d+\)?$/;
const DAMAGED_REGEXP = /is damaged/;
const SNAPSHOT = "installing a snapshot";
const VIOLATIONS_MAX = 10;

export class NodeOutput {
  readonly #cluster: TestCluster;
  readonly #onViolation: (text: string) => void;
  readonly #onLine: (id: string, line: string) => void;
  /** Returns true while the test damages the data of a node. */
  readonly #isDamaged: (id: string) => boolean;
  #violations = 0;
  elections = 0;
  snapshots = 0;

  constructor(
    cluster: TestCluster,
    { onViolation, onLine, isDamaged }: {
      onViolation: (text: string) => void;
      onLine: (id: string, line: string) => void;
      isDamaged: (id: string) => boolean;
    },
  ) {
    this.#cluster = cluster;
    this.#onViolation = onViolation;
    this.#onLine = onLine;
    this.#isDamaged = isDamaged;
  }

  /** Reads the output of the latest process of a node, from its first line. */
  follow(id: string): void {
    const node = this.#cluster.node(id);
    for (const line of node.lines) this.#line(id, line);
    node.follow((line) => {
      if (line !== null) return this.#line(id, line);
      const { exit } = node;
      // Killed or stopped by the test.
      if (exit === null || exit.signal !== null || exit.code === 0) return;
      if (this.#isDamaged(id)) return;
      const last = node.lines.at(-1) ?? "";
      this.#violation(`${id} exited by itself with ${exitText(exit)}: ${last}`);
    });
  }

  #line(id: string, line: string): void {
    this.#onLine(id, line);
    if (line.includes(BECAME_LEADER)) this.elections++;
    if (line.includes(SNAPSHOT)) this.snapshots++;
    if (DEFECT_REGEXP.test(line)) this.#violation(`${id} printed: ${line}`);
    if (DAMAGED_REGEXP.test(line) && !this.#isDamaged(id)) {
      this.#violation(
        `${id} reports damage that the test hasn't caused: ${line}`,
      );
    }
  }

  #violation(text: string): void {
    if (this.#violations++ < VIOLATIONS_MAX) this.#onViolation(text);
  }
}
