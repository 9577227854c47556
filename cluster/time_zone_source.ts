/**
 * Chooses a node's rules for time zones. The node uses the tzdata of its machine if that is a later
 * release than the copy in dkv, and otherwise that copy. So an operator can bring in new rules with
 * the machine's package manager, and a machine with old or no tzdata does no harm.
 *
 * `Intl` would not do: its rules are compiled into Deno, and can be a year old. dkv's copy is
 * the package moment-timezone, which each release of dkv should update.
 *
 * @module
 */

import type { Logger } from "../base/monitoring/log.ts";
import { BUILT_IN_ZONES } from "../base/time/built_in_zones.ts";
import type { TimeZones } from "../base/time/time_zone.ts";
import { checkTzif, parseTzif } from "../base/time/tzif.ts";

/** The source text of all zones, which tzdata installs beside their TZif files. */
const SOURCE_FILE = "tzdata.zi";
/** macOS has only the name of the release, in this file. */
const VERSION_FILE = "+VERSION";
/** A release, as the first line of either file names it. */
const VERSION_REGEXP = /^(?:# version )?(\d{4}[a-z][\w.+-]{0,40})\s/;

/** The rules that a node uses now. They change when the machine's tzdata is updated. */
export class TimeZoneSource {
  readonly #directory: string;
  readonly #logger: Pick<Logger, "info" | "warn">;
  #current: TimeZones = BUILT_IN_ZONES;
  /** The release that the directory had at the last look; null if it had none. */
  #seenVersion: string | null;
  /** The last warning, which isn't logged again. */
  #warning = "";

  /** Reads the zones in `directory`, if they are newer than dkv's copy. Never throws. */
  constructor(directory: string, logger: Pick<Logger, "info" | "warn">) {
    this.#directory = directory;
    this.#logger = logger;
    this.#seenVersion = versionIn(directory);
    this.#loadIfNewer(this.#seenVersion);
  }

  get current(): TimeZones {
    return this.#current;
  }

  /** Logs which release the node uses, where it comes from, and which release the machine has. */
  logRelease(): void {
    const from = this.#current === BUILT_IN_ZONES ? "dkv" : this.#directory;
    const { version } = this.#current;
    this.#logger.info(`using the time zones of tzdata ${version}`, {
      from,
      installed: this.#seenVersion ?? "none",
    });
  }

  /**
   * Call every few seconds, to notice an update. A new release is read when two calls in a row have
   * seen it, because a package manager may still be replacing the files at the first call.
   */
  refresh(): void {
    const previous = this.#seenVersion;
    const version = this.#seenVersion = versionIn(this.#directory);
    if (version === previous && this.#loadIfNewer(version)) this.logRelease();
  }

  /** Returns true if the rules have changed. Damaged files leave the rules as they are. */
  #loadIfNewer(version: string | null): boolean {
    if (version === null || version <= this.#current.version) return false;
    try {
      this.#current = readZones(this.#directory, version);
      return true;
    } catch (error) {
      const warning =
        `ignoring tzdata ${version} in ${this.#directory}, and keeping ` +
        `${this.#current.version}: ${(error as Error).message}`;
      if (warning !== this.#warning) this.#logger.warn(warning);
      this.#warning = warning;
      return false;
    }
  }
}

/** The release of tzdata in a directory; null if the directory names none. */
function versionIn(directory: string): string | null {
  const text = textOf(`${directory}/${SOURCE_FILE}`) ||
    textOf(`${directory}/${VERSION_FILE}`);
  return `${text.slice(0, 100)}\n`.match(VERSION_REGEXP)?.[1] ?? null;
}

/**
 * The text of a file; empty if the file is missing or the process may not read it. A program that
 * embeds a node needn't grant that permission, and Deno would otherwise stop to ask for it.
 */
function textOf(path: string): string {
  try {
    const { state } = Deno.permissions.querySync({ name: "read", path });
    return state === "granted" ? Deno.readTextFileSync(path) : "";
  } catch {
    return "";
  }
}

/**
 * Reads all zones of a directory at once, so that a later update can't mix two releases. A zone
 * that the directory lacks comes from dkv's copy, so that no update stops a schedule.
 *
 * @throws {Error} if a file is damaged or unreadable
 */
function readZones(directory: string, version: string): TimeZones {
  const files = new Map<string, Uint8Array>();
  for (const name of zoneNamesIn(directory)) {
    const bytes = Deno.readFileSync(`${directory}/${name}`);
    try {
      checkTzif(bytes);
    } catch (cause) {
      throw new Error(`${name}: ${(cause as Error).message}`, { cause });
    }
    files.set(name.toLowerCase(), bytes);
  }
  if (files.size === 0) throw new Error("it has no TZif files");
  // Debian and Ubuntu install no files for old names such as US/Pacific, but the source text still
  // has a line `L TARGET NAME` for each of them.
  const source = textOf(`${directory}/${SOURCE_FILE}`).toLowerCase();
  for (const [, target, name] of source.matchAll(/^l (\S+) (\S+)$/gm)) {
    const bytes = files.get(name!) ?? files.get(target!);
    if (bytes !== undefined) files.set(name!, bytes);
  }
  return {
    version,
    find(name) {
      const bytes = files.get(name.toLowerCase());
      return bytes ? parseTzif(bytes) : BUILT_IN_ZONES.find(name);
    },
  };
}

/**
 * The paths of the zones below a directory. Each part of a zone's name begins with a capital
 * letter. That leaves out tables such as `zone.tab`, the variants in `posix/` and `right/`, and
 * `localtime`, which would mean another zone on each machine.
 */
function* zoneNamesIn(directory: string): Generator<string> {
  for (const { name } of Deno.readDirSync(directory)) {
    // Some distributions install tzdata's file SECURITY, which is a text.
    if (!/^[A-Z][\w+-]*$/.test(name) || name === "SECURITY") continue;
    const path = `${directory}/${name}`;
    if (!Deno.statSync(path).isDirectory) yield name;
    else for (const inner of zoneNamesIn(path)) yield `${name}/${inner}`;
  }
}
