/**
 * Finds records without an index, by reading a range page by page, and keeping the matches.
 *
 * Each page is a list of its own, at the revision of that moment. So a scan that is stopped or slow
 * holds back no compaction, and can go on at any time. It sees each key at most once.
 *
 * @module
 */

import { toLatin1 } from "../base/encoding/latin1.ts";
import { hasCode } from "../base/errors.ts";
import { delay } from "../base/time/timer.ts";
import { Entry } from "../client/calls/result.ts";

/** The list behind a page fetches about 1 MiB at a time, so large values need no smaller pages. */
const PAGE_KEYS = 1000;
/** A scan ends when it has this many matches, or when their keys and values have this size. */
export const MATCHES_MAX = 50_000;
export const MATCHES_BYTES_MAX = 32 * 1024 * 1024;
/** A quota counts the requests per second. */
const QUOTA_PAUSE_MS = 1000;

/** `throttled` waits for the quota. `full` has reached a limit of its matches. */
export type ScanState =
  | "scanning"
  | "throttled"
  | "stopped"
  | "failed"
  | "full"
  | "done";

export interface ScanOptions {
  /** Lists the range from just after a key on, which has one code unit per byte; null for all. */
  list(
    options: { after: string | null; limit: number; signal: AbortSignal },
  ): AsyncIterable<Entry>;
  matches(value: Uint8Array): boolean;
  /** Called after each page, and whenever the state changes. */
  onProgress(): void;
}

export class Scan {
  readonly #options: ScanOptions;
  readonly #found: Entry[] = [];
  #foundBytes = 0;
  #scannedKeys = 0;
  #lastKey: Uint8Array | null = null;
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
      let state: ScanState;
      do {
        state = await withinQuota(() => this.#scanPage(signal), {
          signal,
          onPause,
        });
        this.#enter(state);
      } while (state === "scanning");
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

  async #scanPage(signal: AbortSignal): Promise<"scanning" | "full" | "done"> {
    const { list, matches } = this.#options;
    const after = this.#lastKey && toLatin1(this.#lastKey);
    let keys = 0;
    for await (const entry of list({ after, limit: PAGE_KEYS, signal })) {
      if (matches(entry.value) && !this.#keep(entry)) return "full";
      this.#lastKey = entry.keyBytes;
      this.#scannedKeys++;
      keys++;
    }
    return keys < PAGE_KEYS ? "done" : "scanning";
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

/** Repeats a read after a pause for as long as the database's quota refuses it, until `signal`. */
export async function withinQuota<Result>(
  read: () => Promise<Result>,
  { signal, onPause }: { signal: AbortSignal; onPause?: () => void },
): Promise<Result> {
  while (true) {
    signal.throwIfAborted();
    try {
      return await read();
    } catch (error) {
      if (!hasCode(error, "QUOTA_EXCEEDED")) throw error;
    }
    onPause?.();
    await delay(QUOTA_PAUSE_MS, signal);
  }
}
