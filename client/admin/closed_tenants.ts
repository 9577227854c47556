/**
 * Lists and closes the names of erased tenants, for exports and imports. Logins are keys, so they
 * move to the new database. If the name were open there, the former customer would share it with
 * the next one.
 *
 * Each closed name has a bookkeeping key, whose path is the tenant's prefix, with its `/`
 * (`store/deletes/closed_tenants.ts`).
 *
 * @module
 */

import { joinBytes } from "../../base/encoding/bytes.ts";
import { fromLatin1 } from "../../base/encoding/latin1.ts";
import {
  bookkeepingKey,
  pathOfBytes,
} from "../../proto/formats/bookkeeping.ts";
import {
  KEY_VALUE_CLOSE_TENANT,
  type Range,
} from "../../proto/generated/kvstore_client.ts";
import { toRange } from "../calls/keys.ts";
import { type KeyReader, requestsOf } from "../key_reader.ts";
import type { GetOptions } from "../operations/options.ts";

const SEALS = fromLatin1(bookkeepingKey("closedTenant", ""));

/** Yields the prefixes of the closed tenants in a range of keys, each with its `/`. @internal */
export async function* closedTenants(
  client: KeyReader,
  { range, ...read }: GetOptions & { range: Range },
): AsyncGenerator<Uint8Array> {
  const start = joinBytes([SEALS, range.start]);
  const end = range.end.length > 0
    ? joinBytes([SEALS, range.end])
    : toRange({ prefix: SEALS }).end;
  for await (const seal of client.list({ range: { start, end }, ...read })) {
    yield pathOfBytes(seal.keyBytes);
  }
}

/** True if the tenant with this prefix has keys, and isn't closed. @internal */
export async function isInUse(
  client: KeyReader,
  prefix: Uint8Array,
): Promise<boolean> {
  const keys = await client.list({ prefix, limit: 1, keysOnly: true })
    .toArray();
  return keys.length > 0 &&
    await client.get(joinBytes([SEALS, prefix])) === null;
}

/** Closes the name of the tenant with this prefix, and deletes nothing. @internal */
export async function closeTenant(
  client: KeyReader,
  prefix: Uint8Array,
): Promise<void> {
  const tenant = prefix.subarray(0, -1);
  await requestsOf(client).ownerOf(prefix).write(
    KEY_VALUE_CLOSE_TENANT,
    { tenant },
    {},
  );
}
