/**
 * Collects the records that the nodes find when they filter a folder (a prefix), with the progress
 * of their scan. `scan_view.ts` shows both in the console.
 *
 * A scan that was stopped goes on from its last key, and reads the revision that is current by
 * then. So it holds back no compaction meanwhile, and sees each key at most once.
 *
 * @module
 */

import { toLatin1 } from "../base/encoding/latin1.ts";
import { Entry } from "../client/calls/result.ts";
import { withinQuota } from "../client/indexes/quota_wait.ts";

/** A scan ends when it has this many matches, or when their keys and values have this size. */
export const MATCHES_MAX = 50_000;
export const MATCHES_BYTES_MAX = 32 * 1024 * 1024;

/**
 * A `throttled` scan waits for the database's quota of requests. A `full` scan has reached one of
 * the two limits above.
 */
export type ScanState =
  | "scanning"
  | "throttled"
  | "stopped"
  | "failed"
  | "full"
  | "done";

export interface ScanOptions {
  /**
   * Lists the matches from the key `from` on, or all of them for null. Keys have one code unit per
   * byte. After each response, it calls `onPassed` with the number of keys that the nodes have
   * tested, and with `cursor`, the key before which no match is left.
   */
  list(options: {
    from: string | null;
    signal: AbortSignal;
    onPassed(step: { scanned: number; cursor: string }): void;
    onThrottled(): void;
  }): AsyncIterable<Entry>;
  /** Called after each response, and whenever the state changes. */
  onProgress(): void;
}

export class Scan {
  readonly #options: ScanOptions;
  readonly #found: Entry[] = [];
  #foundBytes = 0;
  #scannedKeys = 0;
  /** Where the scan would go on, and how many keys it had passed there. */
  #rest: { from: string | null; scannedKeys: number } = {
    from: null,
    scannedKeys: 0,
  };
  #state: ScanState = "stopped";
  #error: Error | null = null;
  #stop = new AbortController();

  constructor(options: ScanOptions) {
    this.#options = options;
  }

  get state(): ScanState {
    return this.#state;
  }

  /** The matches so far, in the order of their keys. */
  get found(): readonly Entry[] {
    return this.#found;
  }

  get scannedKeys(): number {
    return this.#scannedKeys;
  }

  /** Null unless the state is `failed`. */
  get error(): Error | null {
    return this.#error;
  }

  /** Begins the scan, or continues it after a stop or a failure. Never rejects. */
  async run(): Promise<void> {
    if (this.#state !== "stopped" && this.#state !== "failed") return;
    const { signal } = this.#stop = new AbortController();
    const onPause = () => this.#enter("throttled");
    this.#error = null;
    this.#enter("scanning");
    try {
      const scan = () => this.#scanRest(signal);
      this.#enter(await withinQuota(scan, { signal, onPause }));
    } catch (error) {
      if (!signal.aborted) this.#error = error as Error;
      this.#enter(signal.aborted ? "stopped" : "failed");
    }
  }

  stop(): void {
    this.#stop.abort();
  }

  #enter(state: ScanState): void {
    this.#state = state;
    this.#options.onProgress();
  }

  async #scanRest(signal: AbortSignal): Promise<"full" | "done"> {
    this.#scannedKeys = this.#rest.scannedKeys;
    const matches = this.#options.list({
      from: this.#rest.from,
      signal,
      onPassed: ({ scanned, cursor }) => {
        this.#scannedKeys += scanned;
        if (cursor !== "") this.#goOnFrom(cursor);
        this.#enter("scanning");
      },
      onThrottled: () => this.#enter("throttled"),
    });
    for await (const entry of matches) {
      if (!this.#keep(entry)) return "full";
      this.#goOnFrom(`${toLatin1(entry.keyBytes)}\0`);
    }
    return "done";
  }

  #goOnFrom(from: string): void {
    this.#rest = { from, scannedKeys: this.#scannedKeys };
  }

  /** Adds a record to the matches. Returns false if that would exceed the scan's limits. */
  #keep(entry: Entry): boolean {
    const bytes = this.#foundBytes + entry.keyBytes.length + entry.value.length;
    if (this.#found.length === MATCHES_MAX || bytes > MATCHES_BYTES_MAX) {
      return false;
    }
    this.#foundBytes = bytes;
    // Copies the bytes, because they may be views that would keep a whole response in memory.
    const [keyBytes, value] = [entry.keyBytes.slice(), entry.value.slice()];
    this.#found.push(new Entry({ ...entry, keyBytes, value }));
    return true;
  }
}
