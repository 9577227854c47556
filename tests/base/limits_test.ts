import { assert, assertEquals } from "@std/assert";
import { SETTINGS } from "../../base/config.ts";
import { KIB, LIMITS, MIB } from "../../base/limits.ts";
import { needs } from "../harness/needs.ts";

Deno.test("limits: what must fit into something else does", () => {
  const fits: [string, number, number][] = [
    [
      "an append with the largest entry in a frame",
      LIMITS.batchBytesMax + LIMITS.commandBytesMax,
      LIMITS.peerFrameBytesMax,
    ],
    ["a frame in flight", LIMITS.peerFrameBytesMax, LIMITS.peerUnackedBytesMax],
    [
      "a snapshot chunk in a frame",
      LIMITS.snapshotChunkBytes,
      LIMITS.peerFrameBytesMax,
    ],
    [
      "the uncommitted tail in the log",
      LIMITS.uncommittedBytesMax,
      LIMITS.logBytesMax,
    ],
    [
      "the largest request in a pipeline",
      LIMITS.commandBytesMax,
      LIMITS.pipelineInFlightBytesMax,
    ],
    [
      "a pipeline in the pending writes",
      LIMITS.pipelineInFlightBytesMax,
      LIMITS.pendingProposalBytesMax,
    ],
    [
      "the three lists of a transaction in its total",
      3 * LIMITS.transactionOperationsMax,
      LIMITS.nestedOperationsMax,
    ],
    [
      "a batch and the largest step of a restore in a frame",
      LIMITS.batchBytesMax + LIMITS.restoreBytesMax + KIB,
      LIMITS.peerFrameBytesMax,
    ],
    [
      "the largest entry in a response",
      LIMITS.entryBytesMax + KIB,
      LIMITS.responseBytesMax,
    ],
  ];
  for (const [what, inner, outer] of fits) {
    assertEquals(inner <= outer, true, `${what}: ${inner} and ${outer}`);
  }
});

const ROOT = `${import.meta.dirname}/../../`;
/** The last part of `LIMITS`, which the reference leaves out. */
const INTERNAL_TITLE = "Internal limits";
const TABLES_START = "<!-- deno-fmt-ignore-start -->\n";

/** A value in the unit that the name of its limit implies. */
function withUnit(name: string, value: number): string {
  const units = name.includes("Bytes")
    ? { " MiB": MIB, " KiB": KIB, " B": 1 }
    : name.includes("Ms")
    ? { " min": 60_000, " s": 1000, " ms": 1 }
    : { "": 1 };
  const [unit, size] = Object.entries(units).find(([, size]) =>
    value % size === 0
  )!;
  return (value / size).toLocaleString("en") + unit;
}

needs(
  ["read", "env"],
  "limits: docs/reference/limits.md has the limits that users meet, with their comments",
  () => {
    const parts = Deno.readTextFileSync(`${ROOT}base/limits.ts`)
      .matchAll(/^ {2}(?:\/\/ -+ (.+)|\/\*\*([^]*?)\*\/\n {2}(\w+):)/gm)
      .toArray();
    assertEquals(
      parts.flatMap((part) => part[3] ?? []),
      Object.keys(LIMITS),
      "each limit needs a comment",
    );
    const internal = parts.findIndex((part) => part[1] === INTERNAL_TITLE);
    assert(internal > 0, `base/limits.ts has no part "${INTERNAL_TITLE}"`);
    const tables = parts.slice(0, internal).map((
      [, title, comment = "", name = ""],
    ) =>
      title
        ? `\n## ${title}\n\n| Name | Value | Meaning |\n| --- | --: | --- |\n`
        : `| \`${name}\` | ${
          withUnit(name, LIMITS[name as keyof typeof LIMITS])
        } | ${comment.replace(/\n +\*/g, "").trim()} |\n`
    );
    const path = `${ROOT}docs/reference/limits.md`;
    const page = Deno.readTextFileSync(path);
    const current = page.split(TABLES_START)[0] + TABLES_START +
      tables.join("") + "\n<!-- deno-fmt-ignore-end -->\n";
    if (Deno.env.get("REWRITE")) Deno.writeTextFileSync(path, current);
    else assertEquals(page, current, "Run this test with REWRITE=1");
  },
);

needs(["read"], "limits: docs/limits.md has the values of the code", () => {
  const values = new Map<string, number>(Object.entries(LIMITS));
  for (const [name, setting] of Object.entries(SETTINGS)) {
    values.set(name, setting.default);
  }
  const rows = Deno.readTextFileSync(`${ROOT}docs/limits.md`)
    .matchAll(/\| +(\d[^|]*) \| `(\w+)`/g).toArray();
  assertEquals(rows.length, 14);
  for (const [, shown, name = ""] of rows) {
    assertEquals(shown, withUnit(name, values.get(name)!), name);
  }
});
