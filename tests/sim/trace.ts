/**
 * The last events of a run, printed when a seed fails.
 *
 * ```text
 *    12345  n1       default    heartbeat n1>n2 t4 {commit:16,readRound:3}
 *    12350  fault    transfer   to n2, requested at n1
 * ```
 *
 * @module
 */

import type { LogEntry, Message } from "../../replicate/message.ts";

interface Line {
  readonly atMs: number;
  readonly who: string;
  readonly what: string;
  readonly detail: string | Message;
}

const LINES_MAX = 4000;

/** A ring buffer of events. They are formatted only when printed. */
export class Trace {
  readonly #lines: Line[] = [];
  #next = 0;

  add(line: Line): void {
    this.#lines[this.#next % LINES_MAX] = line;
    this.#next++;
  }

  /** The last `count` events, oldest first. */
  last(count: number): string[] {
    const lines: string[] = [];
    const from = Math.max(0, this.#next - Math.min(count, LINES_MAX));
    for (let i = from; i < this.#next; i++) {
      const { atMs, who, what, detail } = this.#lines[i % LINES_MAX]!;
      const text = typeof detail === "string" ? detail : describe(detail);
      const time = String(atMs).padStart(8);
      lines.push(`${time}  ${who.padEnd(8)} ${what.padEnd(10)} ${text}`);
    }
    return lines;
  }
}

/**
 * Formats a message in one line. Entries appear as their index and term, and bytes as their number.
 */
function describe({ type, from, to, term, ...body }: Message): string {
  const fields = JSON.stringify(body, (name, value) => {
    if (name === "entries") {
      if (!Array.isArray(value)) return value;
      return value.map((one: LogEntry) => `${one.index}/${one.term}`);
    }
    return value instanceof Uint8Array ? `${value.length} bytes` : value;
  });
  return `${type} ${from}>${to} t${term} ${fields.replaceAll('"', "")}`;
}
