/**
 * The flag `--all-tenants` of `list`, `count` and `index query`.
 *
 * @module
 */

import {
  inOneTenant,
  type StoredScanOptions,
} from "../client/admin/stored_scan.ts";
import type { Client, Entry, Keys } from "../client/client.ts";
import { listTenants, readTenants } from "../client/tenants/across_tenants.ts";
import { UsageError } from "./exit.ts";
import { toggle } from "./flags.ts";
import type { Invocation } from "./invocation.ts";
import { shellWord } from "./terminal.ts";

export const ALL_TENANTS_FLAG = {
  "all-tenants": toggle("select these keys within every tenant"),
};

export const ALL_TENANTS_DETAILS =
  "With --all-tenants, invoice/ selects acme/invoice/, globex/invoice/ and so on. The results are sorted by tenant first, and each tenant is read at a revision of its own.";

type Records = StoredScanOptions["records"];
type Selection<Selected extends Records> =
  & Pick<StoredScanOptions, "tenants" | "limit">
  & { readonly records: Selected };

/**
 * The option `tenants` of a scan; undefined without the flag.
 *
 * @throws {UsageError} for a flag that the list of tenants can't follow.
 */
export function tenantsOf(
  cli: Invocation<typeof ALL_TENANTS_FLAG>,
  client: Client,
): StoredScanOptions["tenants"] {
  if (!cli.flags["all-tenants"]) return undefined;
  cli.refuse(
    ["reverse", "at", "revision", "allow-stale"],
    "can't be combined with --all-tenants",
  );
  return (limits) => client.tenants.list(limits);
}

/**
 * Lists show a star for all tenants. In a command, the star is the name of one tenant, which would
 * find nothing. `command` has the words before the prefix, for the advice.
 *
 * @throws {UsageError} for a prefix with that star, unless it selects some keys as it is.
 */
export async function refuseStar(
  cli: Invocation<typeof ALL_TENANTS_FLAG>,
  { client, keys, command = cli.name }: {
    client: Client;
    keys: Keys;
    command?: string;
  },
): Promise<void> {
  const prefix = "prefix" in keys ? keys.prefix : undefined;
  if (typeof prefix !== "string" || !prefix.startsWith("*/")) return;
  if (!cli.flags["all-tenants"] && await client.count(keys) > 0) return;
  throw new UsageError(
    `The * in ${prefix} is no pattern. For every tenant, write dkv ${command} ${
      shellWord(prefix.slice(2))
    } --all-tenants`,
  );
}

/** Lists the selected records, with `tenants` in each tenant. */
export async function* listSelected<Selected extends Records>(
  { records, tenants, limit }: Selection<Selected>,
  list: (records: Selected) => AsyncIterable<Entry>,
): AsyncIterable<Entry> {
  if (tenants === undefined) return yield* list(records);
  const found = listTenants(
    { tenants, limit },
    (tenant) => list(inOneTenant(records, tenant)),
  );
  for await (const { item } of found) yield item;
}

/** Like {@linkcode listSelected}, for a count. */
export async function countSelected<Selected extends Records>(
  { records, tenants }: Selection<Selected>,
  count: (records: Selected) => Promise<number>,
): Promise<number> {
  if (tenants === undefined) return await count(records);
  let sum = 0;
  for await (const part of readTenants(
    { tenants },
    (tenant) => count(inOneTenant(records, tenant)),
  )) sum += part;
  return sum;
}
