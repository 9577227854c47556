/**
 * Output and interruption of commands: buffered output, escaping for terminals, colors, tables, a
 * progress bar, Ctrl-C and SIGTERM.
 *
 * @module
 */

import { escaped, formatCount, formatDuration } from "../base/encoding/text.ts";
import * as colors from "@std/fmt/colors";
import { randomHex } from "../base/random.ts";
import { TIMER_MS_MAX } from "../base/time/timer.ts";
import { checkedVariable } from "../base/variables.ts";
import { setTimeout as delay } from "node:timers/promises";
import { stripVTControlCharacters } from "node:util";
import { writeAll } from "../base/files/files.ts";
import { onStop } from "./signals.ts";

const BUFFER_BYTES = 64 * 1024;
/** The progress bar is redrawn at most this often. */
const REDRAW_MS = 100;
const BAR_WIDTH = 24;
/** Rates are averages over this period. */
const RATE_MS = 3000;

const encoder = new TextEncoder();

/** Moves the cursor to the top left corner of the terminal, and erases the screen. */
export const CLEAR_SCREEN: Uint8Array = encoder.encode("\x1b[H\x1b[J");

/**
 * A random text that replaces the escape character in dkv's own colors until they are printed. So
 * {@linkcode forTerminal} can neutralize all real escape characters, which may come from stored
 * data, and still keep the colors. Stored data can't contain this text, because it can't be
 * guessed.
 */
const OWN_ESCAPE = randomHex(8);

export const bold = ownColor(colors.bold);
export const dim = ownColor(colors.dim);
export const cyan = ownColor(colors.cyan);
export const red = ownColor(colors.red);
export const green = ownColor(colors.green);
export const yellow = ownColor(colors.yellow);

function ownColor(paint: (text: string) => string): (text: string) => string {
  return (text) =>
    paint(escaped(text, { lines: true })).replaceAll("\x1b", OWN_ESCAPE);
}

/**
 * Makes a text safe to print: escapes all control characters except newlines, tabs and the colors
 * of this module. All text of commands passes through here, so that stored data can't control the
 * terminal.
 */
export function forTerminal(text: string): string {
  return escaped(text, { lines: true }).replaceAll(OWN_ESCAPE, "\x1b");
}

/** The part of `Deno.stdout` that {@linkcode Output} uses. */
type Sink = Pick<typeof Deno.stdout, "write" | "isTerminal">;

/** Buffered output: few large writes instead of many small ones. */
export class Output {
  readonly isTerminal: boolean;
  readonly #sink: Sink;
  readonly #buffer = new Uint8Array(BUFFER_BYTES);
  #end = 0;

  constructor(sink: Sink) {
    this.#sink = sink;
    this.isTerminal = sink.isTerminal();
  }

  /**
   * Writes bytes without escaping them. Write stored bytes only if the output is a pipe or a file,
   * because they could control a terminal.
   */
  async write(bytes: Uint8Array): Promise<void> {
    if (this.#end + bytes.length > this.#buffer.length) await this.flush();
    if (bytes.length > this.#buffer.length) {
      return await writeAll(this.#sink, bytes);
    }
    this.#buffer.set(bytes, this.#end);
    this.#end += bytes.length;
  }

  /** Writes escaped text and a newline. */
  async line(text: string): Promise<void> {
    await this.write(encoder.encode(`${forTerminal(text)}\n`));
  }

  /** Writes out everything that is still buffered. */
  async flush(): Promise<void> {
    const end = this.#end;
    this.#end = 0;
    await writeAll(this.#sink, this.#buffer.subarray(0, end));
  }
}

/** Prints a line to standard error: errors, and notes that aren't part of a command's result. */
export function note(text: string): void {
  Deno.stderr.writeSync(encoder.encode(`${forTerminal(text)}\n`));
}

/** Turns colors on if standard output is a terminal that supports them and NO_COLOR is unset. */
export function configureColors(): void {
  colors.setColorEnabled(
    !Deno.noColor && Deno.stdout.isTerminal() && !isDumbTerminal(),
  );
}

/** True if the terminal doesn't support escape sequences. */
export function isDumbTerminal(): boolean {
  return readVariable("TERM") === "dumb";
}

/** Reads an environment variable; undefined if it is unset or may not be read. */
export function readVariable(name: string): string | undefined {
  const { state } = Deno.permissions.querySync({ name: "env", variable: name });
  const value = state === "granted" ? Deno.env.get(name) : undefined;
  return name.startsWith("DKV_") ? checkedVariable(name, value) : value;
}

/** The width of the terminal; 80 columns if it is unknown. */
export function terminalColumns(): number {
  try {
    return Deno.consoleSize().columns || 80;
  } catch {
    return 80;
  }
}

/** The height of the terminal; 24 lines if it is unknown. */
export function terminalRows(): number {
  try {
    return Deno.consoleSize().rows || 24;
  } catch {
    return 24;
  }
}

/**
 * Aligns cells in columns. The last cell of a row with fewer cells may extend over the next
 * columns. `paint` colors a finished line, depending on its cells.
 */
export function table(
  headings: readonly string[],
  rows: readonly (readonly string[])[],
  paint: (line: string, row: readonly string[]) => string = (line) => line,
): string[] {
  const widthOf = (cell = "") =>
    stripVTControlCharacters(forTerminal(escaped(cell))).length;
  const widths = headings.map((heading, at) =>
    rows.filter(({ length }) => at < length - 1 || length >= headings.length)
      .reduce((max, row) => Math.max(max, widthOf(row[at])), heading.length)
  );
  const padded = (cell: string, at: number) =>
    escaped(cell) + " ".repeat(Math.max(0, (widths[at] ?? 0) - widthOf(cell)));
  const line = (row: readonly string[]) => row.map(padded).join("  ").trimEnd();
  return [bold(line(headings)), ...rows.map((row) => paint(line(row), row))];
}

/** Joins the lines of a text, so that an error message is always one line. */
export function oneLine(text: string): string {
  return text.replace(/\s+/g, " ").trim();
}

interface Progress {
  readonly timeMs: number;
  readonly records: number;
  readonly fraction: number | null;
}

/**
 * Shows progress on one line of the terminal, or nothing if there is no terminal:
 *
 *     importing [██████████──────────────]  42%  420,123 records  18,440/s  0:32 left
 */
export class ProgressBar {
  readonly #label: string;
  readonly #isShown: boolean;
  readonly #startMs = performance.now();
  #drawnMs = -Infinity;
  /** Progress during the last {@linkcode RATE_MS}, oldest first. */
  readonly #samples: Progress[] = [];

  constructor(label: string, { isHidden = false } = {}) {
    this.#label = label;
    this.#isShown = !isHidden && Deno.stderr.isTerminal() && !isDumbTerminal();
  }

  /** Redraws the line if it is due. `fraction` is from 0 to 1; null if the total is unknown. */
  update(records: number, fraction: number | null): void {
    const now = performance.now();
    if (!this.#isShown || now - this.#drawnMs < REDRAW_MS) return;
    this.#drawnMs = now;
    const latest = { timeMs: now, records, fraction };
    this.#samples.push(latest);
    while ((this.#samples[1]?.timeMs ?? now) < now - RATE_MS) {
      this.#samples.shift();
    }
    this.#draw(this.#text(this.#samples[0] ?? latest, latest));
  }

  /** Clears the line. Returns the seconds since the start. */
  end(): number {
    if (this.#drawnMs > -Infinity) this.#draw("");
    return (performance.now() - this.#startMs) / 1000;
  }

  #text(first: Progress, { timeMs, records, fraction }: Progress): string {
    const seconds = (timeMs - first.timeMs) / 1000;
    const perSecond = seconds > 0 ? (records - first.records) / seconds : 0;
    const parts = [`${formatCount(records)} records`];
    if (perSecond > 0) parts.push(`${formatCount(perSecond)}/s`);
    if (fraction === null) return `${this.#label}  ${parts.join("  ")}`;
    const gained = fraction - (first.fraction ?? 0);
    if (gained > 0) {
      const leftSeconds = (1 - fraction) * seconds / gained;
      parts.push(`${formatDuration(leftSeconds)} left`);
    }
    const full = Math.round(Math.min(1, fraction) * BAR_WIDTH);
    const bar = "█".repeat(full) + "─".repeat(BAR_WIDTH - full);
    const percent = String(Math.floor(100 * fraction)).padStart(3);
    return `${this.#label} [${bar}] ${percent}%  ${parts.join("  ")}`;
  }

  #draw(text: string): void {
    Deno.stderr.writeSync(encoder.encode(`\r${text}\x1b[K`));
  }
}

/** Sends a signal to a child process, unless the process has exited. */
export function signalTo(child: Deno.ChildProcess, signal: Deno.Signal): void {
  try {
    child.kill(signal);
  } catch (error) {
    const hasExited = error instanceof TypeError ||
      error instanceof Deno.errors.NotFound;
    if (!hasExited) throw error;
  }
}

/** A command ended early because of a signal. */
export class StoppedError extends Error {
  override name = "StoppedError";
  readonly signal: Deno.Signal;

  constructor(signal: Deno.Signal) {
    super(`Stopped by ${signal}`);
    this.signal = signal;
  }
}

/**
 * Catches the signals of `signals.ts` until disposed of. Create it before anything that needs
 * cleanup: an uncaught signal ends the process immediately.
 */
export class StopSignals implements Disposable {
  /** How many instances are catching the signals at the moment. */
  static active = 0;
  /** The first signal that was received; null if there was none. */
  received: Deno.Signal | null = null;
  readonly #controller = new AbortController();
  readonly #listeners: Disposable;
  #callback: (signal: Deno.Signal) => void = () => {};

  constructor() {
    StopSignals.active++;
    this.#listeners = onStop((signal) => {
      this.received ??= signal;
      this.#controller.abort(new StoppedError(signal));
      this.#callback(signal);
    });
  }

  /** Aborted by the first signal, with a {@linkcode StoppedError} as the reason. */
  get abortSignal(): AbortSignal {
    return this.#controller.signal;
  }

  /**
   * Calls `callback` for every signal from now on, and immediately if a signal has already been
   * received.
   */
  onSignal(callback: (signal: Deno.Signal) => void): void {
    this.#callback = callback;
    if (this.received !== null) callback(this.received);
  }

  /** Resolves after `ms` milliseconds, or as soon as a signal is received. */
  async sleep(ms: number): Promise<void> {
    const options = { signal: this.abortSignal };
    await delay(Math.min(ms, TIMER_MS_MAX), null, options).catch(() => {});
  }

  [Symbol.dispose](): void {
    StopSignals.active--;
    this.#listeners[Symbol.dispose]();
  }
}

/** Quotes a word for a shell if necessary, as for IPv6 addresses and wildcards. */
export function shellWord(word: string): string {
  if (/^[\w=,:./-]+$/.test(word)) return word;
  // Control characters are printed as escape sequences, which a shell reads only within $'…'.
  if (escaped(word) !== word) {
    return `$'${escaped(word.replace(/['\\]/g, "\\$&"))}'`;
  }
  return `'${word.replaceAll("'", `'\\''`)}'`;
}
