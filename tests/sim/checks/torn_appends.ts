/**
 * Cuts the power while `dkv backup --follow` appends to an archive. The archive must keep all
 * synced rounds, and must still refuse damage in them.
 *
 * @module
 */

import { joinBytes } from "../../../base/encoding/bytes.ts";
import { hasCode } from "../../../base/errors.ts";
import { Archive, archiveFiles } from "../../../cluster/backup/archive.ts";
import { encodeMark } from "../../../cluster/backup/changes_file.ts";
import { describe, frameOf } from "../../../cluster/backup/frame.ts";
import { ORIGIN } from "../../../cluster/disk/timeline_block.ts";
import { append, encoded } from "../../cluster/backup/replica.ts";
import type { Random } from "../random.ts";
import { must } from "../violation.ts";

const RULE = "a loss of power costs an archive only its last append";
/** Pages of 16 bytes also tear marks and prefixes, which real pages do only now and then. */
const PAGE_SIZES = [16, 512, 4096];

/**
 * Appends the round `round` to an archive that has all rounds before it, and at least one. Tears
 * that append, and returns the archive as a reader then finds it.
 */
export async function tearNextAppend(
  directory: string,
  { round, random }: { round: number; random: Random },
): Promise<Archive> {
  const { path } = archiveFiles(directory).at(-1)!;
  const synced = Deno.readFileSync(path);
  const files = [synced.subarray(-8192), await otherChanges(round)];
  append(directory, "changes", await roundWithValues(round, files));
  const whole = Deno.readFileSync(path);
  const read = (bytes: Uint8Array) => {
    Deno.writeFileSync(path, bytes);
    return Archive.read(directory).catch((error: Error) => error);
  };

  const at = random.below(synced.length);
  must(
    hasCode(await read(whole.with(at, whole[at]! ^ 1)), "BACKUP_INVALID"),
    RULE,
    () => `damage at byte ${at} of ${synced.length} synced bytes is accepted`,
  );

  const found = await read(
    torn(whole, { start: synced.length, files, random }),
  );
  must(found instanceof Archive, RULE, () => String(found));
  must(
    found.header?.round === round - 1 && found.tail?.start === synced.length,
    RULE,
    () =>
      `round ${round} is torn, and the last round is ${found.header?.round}`,
  );
  return found;
}

/** Two appends of another archive of the same cluster, from `round` on. */
async function otherChanges(round: number): Promise<Uint8Array> {
  const salt = new Uint8Array(8).fill(0xee);
  const parts: Uint8Array[] = [];
  for (const next of [round, round + 1]) {
    parts.push(encodeMark({ round: next, salt }));
    parts.push(...await encoded([], { round: next, isIncremental: true }));
  }
  return joinBytes(parts);
}

/** A round whose data contains these bytes, as it does after a user has stored them. */
function roundWithValues(round: number, values: Uint8Array[]) {
  const group = { group: "files", name: "files", keys: values.length };
  return encoded([
    describe("section", { ...group, sinceIndex: 0, end: ORIGIN }),
    ...values.map((value) => frameOf("versions", value)),
    describe("sectionEnd", null),
  ], { round, isIncremental: true });
}

/**
 * A copy of a file in which at least one page from `start` on holds zeros, noise or a piece of
 * `files`. The end of the file may be lost, too.
 */
function torn(
  whole: Uint8Array,
  { start, files, random }: {
    start: number;
    files: Uint8Array[];
    random: Random;
  },
): Uint8Array {
  const bytes = whole.slice();
  const pageBytes = random.pick(PAGE_SIZES);
  const fillings = [
    (page: Uint8Array) => page.fill(0),
    (page: Uint8Array) => page.set(page.map(() => random.next())),
    (page: Uint8Array) => page.set(random.pick(files).subarray(0, page.length)),
  ];
  const isIntact = () => bytes.every((byte, at) => byte === whole[at]);
  while (isIntact() || random.chance(500)) {
    const at = random.pick([start, random.between(start, bytes.length - 1)]);
    const first = at - at % pageBytes;
    const page = bytes.subarray(Math.max(start, first), first + pageBytes);
    random.pick(fillings)(page);
  }
  if (random.chance(750)) return bytes;
  return bytes.subarray(0, random.between(start + 1, bytes.length));
}
