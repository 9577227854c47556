/**
 * Sizes, times and words as the console's pages show them.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../base/client_limits.ts";
import { formatCount } from "../base/encoding/text.ts";
import { SIZE_FORM, typedBytes } from "../base/encoding/typed_size.ts";

/** Formats a size: `512 B`, `1.5 MiB`. */
export function sizeText(bytes: number): string {
  const power = Math.floor(Math.log2(Math.max(1, bytes)) / 10);
  const number = bytes / 1024 ** power;
  const digits = power === 0 || number >= 100 ? 0 : 1;
  const unit = ["B", "KiB", "MiB", "GiB", "TiB"][power];
  return `${number.toFixed(digits)} ${unit}`;
}

/** Reads a size that the user has typed, also in the form of {@linkcode sizeText}. */
export function bytesOf(text: string): number {
  const bytes = typedBytes(text);
  if (bytes === null) throw new Error(`Enter ${SIZE_FORM}, not ${text}.`);
  return bytes;
}

/**
 * Converts the seconds that the user has typed to milliseconds. `what` names them in the error. The
 * limit is checked here, because a node's error would state it in milliseconds.
 */
export function msOf(seconds: string, what: string): number {
  const max = CLIENT_LIMITS.leaseTtlMsMax / 1000;
  const number = Number(seconds);
  if (number >= 1 && number <= max) return Math.ceil(1000 * number);
  throw new Error(
    `${what} must be 1 to ${formatCount(max)} seconds, not ${seconds}.`,
  );
}

/** Formats a duration in a single unit: `45 s`, `12 min`, `3 h`, `2 d`. */
export function durationText(ms: number): string {
  const units = [[86_400_000, "d"], [3_600_000, "h"], [60_000, "min"]] as const;
  const [unitMs, name] = units.find(([unitMs]) => ms >= 2 * unitMs) ??
    [1000, "s"];
  return `${Math.max(0, Math.round(ms / unitMs))} ${name}`;
}

/** The local time of day. */
export function clockText(timeMs: number): string {
  return new Date(timeMs).toLocaleTimeString([], { hourCycle: "h23" });
}

/** The local time of day, with the date unless that is today. */
export function timeText(timeMs: number): string {
  const date = new Date(timeMs);
  const time = clockText(timeMs);
  return date.toDateString() === new Date().toDateString()
    ? time
    : `${date.toLocaleDateString()} ${time}`;
}

/** Formats a latency that is given in microseconds: `0.25 ms`, `1.5 s`. */
export function latencyText(us: number): string {
  const [unitUs, unit] = us < 1e6 ? [1e3, "ms"] : [1e6, "s"];
  return `${Number((us / unitUs).toPrecision(3))} ${unit}`;
}

export function capitalized(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}
