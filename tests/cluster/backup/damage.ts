/**
 * Damages files at random, and reads them as `dkv restore`, `dkv backup --data` and `dkv import`
 * do. The result must be the exact data, an error, or a warning.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { crc32 } from "node:zlib";
import { toLatin1 } from "../../../base/encoding/latin1.ts";
import { DkvError } from "../../../base/errors.ts";
import { CommandError } from "../../../cli/exit.ts";
import type { Backup } from "../../../cluster/backup/backup.ts";
import { Random } from "../../sim/random.ts";
import { Replica, restoreInto } from "./replica.ts";

const SECTOR_BYTES = 512;
const BLOCK_BYTES = 4096;

/** What a reader has found in some files. */
export interface Reading {
  /** Equal for equal data. */
  readonly data: string;
  /** What the command tells its user about missing data. */
  readonly notes: readonly string[];
}

/** Intact files of one kind, and their reader. */
export interface Sample {
  readonly kind: string;
  readonly paths: readonly string[];
  /** True if the format lets a reader find all damage. */
  readonly hasChecksums: boolean;
  read(): Promise<Reading>;
}

/** Each changes `bytes` at an offset. `other` is a second offset. */
const DAMAGES = {
  "flipped bit": (bytes, { at, random }) =>
    bytes.with(at, bytes[at]! ^ 1 << random.below(8)),
  "zeroed sector": (bytes, { at }) => {
    blockAt(bytes, at, SECTOR_BYTES).fill(0);
    return bytes;
  },
  "random sector": (bytes, { at, random }) => {
    const sector = blockAt(bytes, at, SECTOR_BYTES);
    sector.set(sector.map(() => random.next()));
    return bytes;
  },
  "swapped blocks": (bytes, { at, other, random }) => {
    const size = random.pick([SECTOR_BYTES, BLOCK_BYTES]);
    const [a, b] = [blockAt(bytes, at, size), blockAt(bytes, other, size)];
    const saved = a.slice(0, b.length);
    a.set(b.subarray(0, a.length));
    b.set(saved);
    return bytes;
  },
  truncation: (bytes, { at, random }) =>
    bytes.subarray(0, at - at % random.pick([1, SECTOR_BYTES, BLOCK_BYTES])),
} satisfies Record<
  string,
  (
    bytes: Uint8Array,
    where: { at: number; other: number; random: Random },
  ) => Uint8Array
>;

export const OUTCOMES = ["exact", "refused", "warned", "different"] as const;
export type Outcome = typeof OUTCOMES[number];
/** By kind of damage. */
export type Counts = Record<string, Record<Outcome, number>>;

function blockAt(bytes: Uint8Array, at: number, size: number): Uint8Array {
  const start = at - at % size;
  return bytes.subarray(start, start + size);
}

/** The offsets of the sectors that aren't all zeros. Most of a journal is unused. */
function usedSectors(bytes: Uint8Array): number[] {
  const count = Math.ceil(bytes.length / SECTOR_BYTES);
  return Array.from({ length: count }, (_, at) => at * SECTOR_BYTES)
    .filter((at) => blockAt(bytes, at, SECTOR_BYTES).some(Boolean));
}

/**
 * Damages one file of the sample `count` times, and repairs it each time.
 *
 * @throws {Error} if a reader fails in another way than with a message for its user
 */
export async function fuzzFiles(
  sample: Sample,
  { seed, count }: { seed: number; count: number },
): Promise<Counts> {
  const random = new Random(seed, sample.kind);
  const intact = await sample.read();
  const files = sample.paths.map((path) => {
    const bytes = Deno.readFileSync(path);
    return { path, bytes, sectors: usedSectors(bytes) };
  }).filter(({ sectors }) => sectors.length > 0);
  const damages = Object.entries(DAMAGES);
  const counts: Counts = {};
  for (let run = 0; run < count;) {
    const [name, damage] = damages[run % damages.length]!;
    const { path, bytes, sectors } = random.pick(files);
    const offset = () =>
      Math.min(
        random.pick(sectors) + random.below(SECTOR_BYTES),
        bytes.length - 1,
      );
    const where = { at: offset(), other: offset(), random };
    const damaged = damage(bytes.slice(), where);
    if (Buffer.compare(damaged, bytes) === 0) continue;
    Deno.writeFileSync(path, damaged);
    const outcome = await outcomeOf(sample, intact).catch((cause) => {
      const text =
        `Seed ${seed}, run ${run}: ${name} at ${where.at} of ${path}`;
      throw new Error(text, { cause });
    }).finally(() => Deno.writeFileSync(path, bytes));
    counts[name] ??= { exact: 0, refused: 0, warned: 0, different: 0 };
    counts[name][outcome]++;
    run++;
  }
  return counts;
}

async function outcomeOf(sample: Sample, intact: Reading): Promise<Outcome> {
  try {
    const { data, notes } = await sample.read();
    if (data === intact.data) return "exact";
    const isWarned = notes.some((note) => !intact.notes.includes(note));
    return isWarned ? "warned" : "different";
  } catch (error) {
    const isRefusal = error instanceof CommandError ||
      (error instanceof DkvError && error.code !== "INTERNAL");
    if (isRefusal) return "refused";
    throw error;
  }
}

/**
 * The contents of an opened backup.
 *
 * @param describe Replaces the versions that differ between two readings of the same file.
 * @throws {Error} if the restore would fail after it has begun to change a cluster
 */
export async function readingOf(
  backup: Backup,
  describe: (key: string, value: Uint8Array) => string | null = () => null,
): Promise<Reading> {
  const lines = backup.users.map(({ kind, name, data }) =>
    `${kind} ${name} ${toLatin1(data)}`
  );
  try {
    using replica = new Replica();
    await restoreInto(replica.store, backup);
    for (const { name, groups } of backup.databases) {
      for (const group of groups) {
        const versions = (await Array.fromAsync(group.versions())).flat();
        // A restore doesn't keep the history.
        const last = new Map(versions.map((one) => [one.key, one]));
        for (const { key, value, ...one } of last.values()) {
          if (one.type === "delete") continue;
          const { revision, createRevision, version, lease } = one;
          const fields = [
            crc32(value),
            revision,
            createRevision,
            version,
            lease,
          ];
          lines.push(describe(key, value) ?? `${name} ${key} ${fields}`);
        }
        for await (const page of group.messages()) {
          for (const { head, body } of page) {
            const line = `${name} ${head?.queue} ${head?.id} ${crc32(body)}`;
            lines.push(describe(head?.queue ?? "", body) ?? line);
          }
        }
        for (const one of (await Array.fromAsync(group.leases())).flat()) {
          lines.push(`${name} lease ${one.lease} ${one.ttlMs}`);
        }
      }
    }
  } catch (cause) {
    throw new Error("The damage was found too late", { cause });
  }
  const data = [backup.isAuthEnabled, ...lines.sort()].join("\n");
  return { data, notes: backup.warnings };
}
