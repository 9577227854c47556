/**
 * Refuses runtimes with bugs that break dkv: SQLite before 3.51.3 can corrupt its write-ahead log
 * (https://sqlite.org/wal.html#walresetbug).
 *
 * No runtime is refused because of TLS: nodes pass its soak test, `deno task torture tls`, on all
 * supported versions. Versions before 2.9.5 can panic in their TLS code, which the server works around.
 *
 * @module
 */

import { DatabaseSync } from "node:sqlite";
import { DkvError } from "../base/errors.ts";

const WANTED =
  "Use Deno 2.9.3 or later, for example: npx -y deno@2.9.3 task cluster";

/** The reason why a node must not run on these versions; null if it may. */
export function runtimeProblem(
  versions: { deno: string; sqlite: string },
): string | null {
  if (!atLeast(versions.sqlite, [3, 51, 3])) {
    return `Deno ${versions.deno} contains SQLite ${versions.sqlite}, which can corrupt its ` +
      `write-ahead log; dkv needs 3.51.3 or later. ${WANTED}`;
  }
  return null;
}

/** @throws {DkvError} RUNTIME_UNSUPPORTED */
export function checkRuntime(): void {
  const db = new DatabaseSync(":memory:");
  const row = db.prepare("SELECT sqlite_version() AS version").get();
  db.close();
  const problem = runtimeProblem({
    deno: Deno.version.deno,
    sqlite: String(row?.["version"]),
  });
  if (problem !== null) throw new DkvError("RUNTIME_UNSUPPORTED", problem);
}

function atLeast(version: string, minimum: readonly number[]): boolean {
  const parts = version.split(".").map(Number);
  for (const [at, wanted] of minimum.entries()) {
    const part = parts[at] ?? 0;
    if (part !== wanted) return part > wanted;
  }
  return true;
}
