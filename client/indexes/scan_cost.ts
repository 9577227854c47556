/**
 * Counts the records that the nodes have left to the client in one call, by their causes, and
 * reports the call if they are many.
 *
 * @module
 */

import { textOfKey } from "../../base/encoding/latin1.ts";
import { formatCount } from "../../base/encoding/text.ts";
import { performance } from "../../base/time/timer.ts";
import { hasFields, ScannedPath } from "../../proto/formats/field_path.ts";
import {
  type Conditions,
  filtersOf,
  pathsOf,
  pathsOfPlan,
  planOf,
} from "../../proto/formats/filter_message.ts";
import type { PropertyPath } from "../../proto/formats/record_fields.ts";
import {
  EVERY_TENANT,
  isDeclaration,
  shownPath,
} from "../../proto/formats/tenant.ts";
import { nameOf } from "../calls/keys.ts";
import type { Requests } from "../keys/requests.ts";
import type { FilterMessage } from "./scan_filter.ts";

const SENT_RECORDS_MAX = 1000;

/** The key of the option with the cost of a larger call, which then reports it. @internal */
export const COST_OF: unique symbol = Symbol();

/** @internal */
export class ScanCost {
  /** The records that the nodes have passed. */
  scanned = 0;
  readonly #startMs = performance.now();
  readonly #causes = new Map<string, number>();
  #sent = 0;

  /** `cause` continues a sentence that begins with "2,550 records". */
  noteSent(cause: string): void {
    this.#sent++;
    this.#causes.set(cause, (this.#causes.get(cause) ?? 0) + 1);
  }

  /** Call at the end, also after an error. `requests` are the collection's. */
  report(requests: Requests, index: string | undefined): void {
    if (this.#sent <= SENT_RECORDS_MAX) return;
    const [cause, count] = [...this.#causes].sort((a, b) => b[1] - a[1])[0]!;
    const prefix = nameOf(requests.prefix.add(""));
    requests.connections.slowQueries.report(
      {
        collection: textOfKey(shownPath(prefix)),
        index: index ?? null,
        scanned: this.scanned,
        sentToClient: this.#sent,
        durationMs: performance.now() - this.#startMs,
        reason: `${formatCount(count)} records ${cause}`,
        // The collections of all tenants count as one.
      },
      prefix.slice(
        isDeclaration(prefix)
          ? EVERY_TENANT.length
          : requests.tenantPrefix.length,
      ) + cause,
    );
  }
}

/** What is known about a collection's schema (`../collections/schema_description.ts`). @internal */
export interface SchemaFacts {
  /** The name of its library. */
  readonly vendor: string;
  readonly describe: (
    path: PropertyPath,
  ) => { visibility: string; gap: string };
}

const GAPS: Readonly<Record<string, string>> = {
  default: "has a default: run `migrate()`",
  null: "has a default: run `migrate()`",
  required: "the schema requires: add it with `migrate(change)`",
  refinement: "a refinement of its object may require: store null there",
  transform: "a transform may fill: store the field, or null",
};

/** Returns the function that names why a node has sent a record's JSON to the client. @internal */
export function causesOf(
  message: FilterMessage,
  { vendor, describe }: SchemaFacts,
): (json: unknown) => string {
  const paths = namedPathsOf(message);
  for (const { path, name } of paths) {
    const { visibility } = describe(path);
    if (visibility === "shown") continue;
    const library = vendor.charAt(0).toUpperCase() + vendor.slice(1);
    const why = visibility === "untrusted"
      ? `${library}'s description isn't trusted: use Zod 4 or Valibot`
      : visibility === "union"
      ? `only some branches of a union have ${name}: give it to all branches`
      : `a transform may change ${name}: transform it before you store it`;
    return () =>
      `were read in the client, because ${why}, or narrow the query with an index`;
  }
  const gaps = paths.flatMap(({ path, name, isLiteral }) =>
    path.flatMap((_, depth) => {
      const start = path.slice(0, depth + 1), gap = GAPS[describe(start).gap];
      if (gap === undefined) return [];
      const isOptional = start.map((_, at) => at < depth);
      return {
        top: start[0]!,
        path: new ScannedPath(0, { rest: start.slice(1), isOptional }),
        cause: `lack ${
          isLiteral && depth > 0 ? name : quoted(start)
        }, which ${gap}`,
      };
    })
  );
  return (json) => {
    if (!hasFields(json)) return "aren't JSON objects: delete or replace them";
    if ((json.$v ?? 0) !== message.form?.upgrades) {
      return "have another version than the collection: run `migrate()`";
    }
    const found = gaps.find(({ top, path }) =>
      path.read([Object.hasOwn(json, top) ? json[top] : undefined]).hasGap
    );
    return found?.cause ??
      "have a very large field or a value of an unexpected type, or come from nodes of an older release: correct the records, or upgrade the nodes";
  };
}

/** The paths of a call. A literal path may have the keys of a map, which its name leaves out. */
function namedPathsOf(
  message: FilterMessage,
): { path: PropertyPath; name: string; isLiteral: boolean }[] {
  const plain = (path: PropertyPath) => ({
    path,
    name: quoted(path),
    isLiteral: false,
  });
  const named = ({ conditions }: Conditions): ReturnType<typeof plain>[] =>
    conditions.flatMap((condition) => {
      if (condition.all ?? condition.either) {
        return filtersOf(condition).flatMap(named);
      }
      if (condition.path === undefined) return pathsOf(condition).map(plain);
      return pathsOf(condition).map((path) => (
        {
          path,
          name: `a field within ${quoted(path.slice(0, 1))}`,
          isLiteral: true,
        }
      ));
    });
  return named(message).concat(pathsOfPlan(planOf(message)).map(plain));
}

function quoted(path: PropertyPath): string {
  return `\`${path.join(".")}\``;
}
