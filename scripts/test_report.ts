/**
 * Reads the output of `deno test --parallel`, and keeps what a person needs afterwards: which tests
 * were skipped, and how long each file took.
 *
 * @module
 */

/** `./tests/a_test.ts => name ... step ... ok (1m5s)`; the time may also be `(5s)` or `(20ms)`. */
const RESULT_REGEXP =
  /^\.\/(\S+) => (.*) \.\.\. (ok|ignored|FAILED|cancelled)\b.*?(?:\((?:(\d+)ms|(?:(\d+)m)?(\d+)s)\))?$/;

/** The results of one run of `deno test`. */
export class TestReport {
  readonly #msByFile = new Map<string, number>();
  readonly #skips: string[] = [];
  #count = 0;

  /** The number of tests that have ended, without their steps. */
  get count(): number {
    return this.#count;
  }

  /** True if a test of this file has ended or was skipped. */
  has(file: string): boolean {
    return this.#msByFile.has(file);
  }

  /**
   * Takes the next line of the output, without colors. Returns false if the line only says that a
   * test has passed or was skipped, so that nobody needs to see it.
   */
  add(line: string): boolean {
    const [, file, name = "", outcome, ms = 0, minutes = 0, seconds = 0] =
      line.match(RESULT_REGEXP) ?? [];
    if (file === undefined) return true;
    if (outcome === "ignored") this.#skips.push(`${file} => ${name}`);
    // The time of a test includes its steps.
    const isStep = name.includes(" ... ");
    if (!isStep) {
      const testMs = Number(ms) +
        1000 * (60 * Number(minutes) + Number(seconds));
      this.#msByFile.set(file, (this.#msByFile.get(file) ?? 0) + testMs);
      this.#count++;
    }
    return outcome !== "ok" && outcome !== "ignored";
  }

  /**
   * Returns a line for each skipped test or step, as `skipped: FILE => NAME`. `.ci/run` compares
   * these lines with the skips that it allows.
   */
  skipLines(): string[] {
    return this.#skips.toSorted().map((skip) => `skipped: ${skip}`);
  }

  /** Returns a line with the time of each file, the slowest file first. */
  timeLines(): string[] {
    return [...this.#msByFile]
      .sort(([, aMs], [, bMs]) => bMs - aMs)
      .map(([file, ms]) => `${(ms / 1000).toFixed(1).padStart(6)} s  ${file}`);
  }
}
