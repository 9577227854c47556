/**
 * Finds the keys that a transaction's run has written, by a range of keys or of an index. A
 * function may list or query before each of 10,000 writes. If each of these reads looked at all
 * earlier writes, the run would take minutes. A read still looks at all writes within its own
 * range.
 *
 * @module
 */

import type { Span } from "./span.ts";

/** The written keys of a run, sorted by their positions in one order. @internal */
export class WrittenKeys {
  readonly #log: readonly string[];
  readonly #positionsOf: (name: string) => readonly string[];
  readonly #sorted: { readonly position: string; readonly name: string }[] = [];
  /** How many names of the log are in `#sorted`. Only a search adds the others. */
  #added = 0;

  /**
   * @param log The run appends the name of a key to this list whenever it writes the key.
   * @param positionsOf Where a key belongs with its present value. No two keys share a position.
   */
  constructor(
    log: readonly string[],
    positionsOf: (name: string) => readonly string[],
  ) {
    this.#log = log;
    this.#positionsOf = positionsOf;
  }

  /**
   * The names at the positions of a span, in their order. A key also keeps its earlier positions,
   * so the caller must check what the run has written last.
   */
  within(span: Span): string[] {
    return this.#sorted.slice(...this.#boundsOf(span)).map(({ name }) => name);
  }

  /** The length of what {@linkcode within} would return. */
  count(span: Span): number {
    const [start, end] = this.#boundsOf(span);
    return Math.max(0, end - start);
  }

  #boundsOf({ start, end }: Span): [start: number, end: number] {
    while (this.#added < this.#log.length) this.#add(this.#log[this.#added++]!);
    const { length } = this.#sorted;
    return [
      this.#countBefore(start),
      end === "" ? length : this.#countBefore(end),
    ];
  }

  #add(name: string): void {
    for (const position of this.#positionsOf(name)) {
      const at = this.#countBefore(position);
      if (this.#sorted[at]?.position === position) continue;
      this.#sorted.splice(at, 0, { position, name });
    }
  }

  #countBefore(position: string): number {
    let low = 0;
    for (let high = this.#sorted.length; low < high;) {
      const middle = (low + high) >> 1;
      if (this.#sorted[middle]!.position < position) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
