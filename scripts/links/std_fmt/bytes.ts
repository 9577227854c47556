/** The part of `jsr:@std/fmt/bytes` that dkv uses, with the same names and signatures. */

export interface FormatOptions {
  /** Use powers of 1024 and the units kiB, MiB and so on. Default: false. */
  binary?: boolean;
}

/** Formats a number of bytes: `format(1536, { binary: true })` is "1.5 kiB". */
export function format(num: number, options: FormatOptions = {}): string {
  const base = options.binary ? 1024 : 1000;
  const units = options.binary
    ? ["B", "kiB", "MiB", "GiB", "TiB", "PiB"]
    : ["B", "kB", "MB", "GB", "TB", "PB"];
  let unit = 0;
  while (Math.abs(num) >= base && unit < units.length - 1) {
    num /= base;
    unit++;
  }
  return `${Number(num.toPrecision(3))} ${units[unit]}`;
}
