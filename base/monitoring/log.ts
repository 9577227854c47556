/**
 * Writes a node's log, one line for each event, as text:
 *
 *     2026-11-22T21:45:28.123Z info  node1 became leader term=3
 *
 * or as JSON, which is shown on two lines here:
 *
 *     {"time":"2026-11-22T21:45:28.123Z","level":"info","node":"node1",
 *      "message":"became leader","term":3}
 *
 * @module
 */

import { escaped, formatTime } from "../encoding/text.ts";

/** A node prints this, followed by its address, as soon as it accepts clients. */
export const LISTENING = "listening on";

/** A node prints this when it is elected. */
export const BECAME_LEADER = "became leader";

/** Log levels, the least important first. */
export const LOG_LEVELS = ["debug", "info", "warn", "error"] as const;

/** One of {@linkcode LOG_LEVELS}. */
export type LogLevel = (typeof LOG_LEVELS)[number];

/** Fields that follow the message, such as `term=3`. Undefined ones are left out. */
export type LogFields = Readonly<Record<string, unknown>> & {
  readonly [IS_ELECTION]?: true;
};

/** The key of the field that sets {@linkcode LogEvent.isElection}. No line shows this field. */
export const IS_ELECTION: unique symbol = Symbol("isElection");

/**
 * Receives each line, without a line break at its end. A sink must neither block nor throw. If it
 * can lose a line, it returns a promise: the line counts as dropped after false or a rejection.
 */
export type LogSink = (line: string, level: LogLevel) => unknown;

/** A line of the log as data, without the node's id. `text` is the message with its fields. */
export interface LogEvent {
  /** Milliseconds since 1970. */
  readonly timeMs: number;
  /** Never `debug`. */
  readonly level: LogLevel;
  /** One line. */
  readonly text: string;
  /** True if the node has become the leader of a group. */
  readonly isElection: boolean;
}

/** Options of {@linkcode Logger}. */
export interface LoggerOptions {
  /** The id of the node, which precedes every message. */
  readonly node: string;
  /** Lines below this level are dropped. Default: info. */
  readonly level?: LogLevel;
  /** Default: text. */
  readonly format?: "text" | "json";
  /** Default: the lines go nowhere. */
  readonly sink?: LogSink;
  /** Returns milliseconds since 1970. Default: `Date.now`. */
  readonly now?: () => number;
  /**
   * Also gets every line of level info or higher, even if `level` drops it. Default: no callback.
   */
  readonly onEvent?: (event: LogEvent) => void;
}

/** Longer messages and field values are cut. */
const LOG_VALUE_CHARACTERS_MAX = 500;

/** Writes log lines. */
export class Logger {
  readonly #options: LoggerOptions;
  readonly #fields: LogFields;
  /** Shared with the loggers that are derived from this logger. */
  #dropped = { lines: 0 };

  /** `fields` are added to every line. */
  constructor(options: LoggerOptions, fields: LogFields = {}) {
    this.#options = options;
    this.#fields = fields;
  }

  /** How many lines the sink has failed to write. */
  get droppedLines(): number {
    return this.#dropped.lines;
  }

  /** Returns a logger that adds more fields to every line. */
  with(fields: LogFields): Logger {
    return this.#derive(this.#options, { ...this.#fields, ...fields });
  }

  /** Returns the same logger with an `onEvent`. */
  observedBy(onEvent: (event: LogEvent) => void): Logger {
    return this.#derive({ ...this.#options, onEvent }, this.#fields);
  }

  /** Details for debugging dkv itself. */
  debug(message: string, fields?: LogFields): void {
    this.#write("debug", message, fields);
  }

  /** Rare events of a healthy cluster. */
  info(message: string, fields?: LogFields): void {
    this.#write("info", message, fields);
  }

  /** Problems that the node handles, but an operator should know about. */
  warn(message: string, fields?: LogFields): void {
    this.#write("warn", message, fields);
  }

  /** Problems that the node can't handle. */
  error(message: string, fields?: LogFields): void {
    this.#write("error", message, fields);
  }

  #derive(options: LoggerOptions, fields: LogFields): Logger {
    const logger = new Logger(options, fields);
    logger.#dropped = this.#dropped;
    return logger;
  }

  #write(level: LogLevel, message: string, fields: LogFields = {}): void {
    const { node, format, onEvent, sink, now = Date.now } = this.#options;
    const isWritten = LOG_LEVELS.indexOf(level) >=
      LOG_LEVELS.indexOf(this.#options.level ?? "info");
    if (level === "debug" && !isWritten) return;
    const timeMs = now();
    const time = formatTime(timeMs);
    const head = { time, level, node, message: oneLine(cut(message)) };
    const entries = Object.entries({ ...this.#fields, ...fields }).filter((
      [, value],
    ) => value !== undefined);
    const text = [
      head.message,
      ...entries.map(([name, value]) => `${name}=${showValue(value)}`),
    ].join(" ");
    const isElection = IS_ELECTION in fields;
    if (level !== "debug") onEvent?.({ timeMs, level, text, isElection });
    if (!isWritten) return;
    const line = format === "json"
      ? jsonLine(head, entries)
      : `${time} ${level.padEnd(5)} ${node} ${text}`;
    const outcome = sink?.(line, level);
    if (!(outcome instanceof Promise)) return;
    void outcome.catch(() => false).then((result) => {
      if (result === false) this.#dropped.lines++;
    });
  }
}

/**
 * Formats a line as JSON. Numbers and booleans keep their types. A field with the name of a
 * standard field in `head`, such as `time`, gets a leading underscore, so that it can't replace it.
 */
function jsonLine(
  head: LogFields,
  entries: readonly [string, unknown][],
): string {
  const line = { ...head };
  for (const [name, value] of entries) {
    const isScalar = typeof value === "number" || typeof value === "boolean";
    line[name in head ? `_${name}` : name] = isScalar
      ? value
      : cut(plainText(value));
  }
  return escaped(JSON.stringify(line));
}

/** Quotes a value unless it is a single word. */
function showValue(value: unknown): string {
  const text = cut(plainText(value));
  return /^[^\s"=\p{Cc}]+$/u.test(text) ? text : oneLine(JSON.stringify(text));
}

function plainText(value: unknown): string {
  if (typeof value === "string") return value;
  if (value instanceof Error) return value.message;
  if (typeof value !== "object" || value === null) return String(value);
  return JSON.stringify(
    value,
    (_, inner: unknown) => typeof inner === "bigint" ? `${inner}` : inner,
  );
}

function cut(text: string): string {
  if (text.length <= LOG_VALUE_CHARACTERS_MAX) return text;
  return `${text.slice(0, LOG_VALUE_CHARACTERS_MAX)}…`;
}

/** Removes line breaks and terminal control characters, which clients could inject. */
function oneLine(text: string): string {
  return text.replace(/[\s\p{Cc}]+/gu, " ");
}
