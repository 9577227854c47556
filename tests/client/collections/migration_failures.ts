/**
 * Observes the records that fail in a migration.
 *
 * @module
 */

import { assertRejects } from "@std/assert";
import { MigrationError } from "../../../client/client.ts";

/** The error with which a migration must stop. */
export function stopOf(migration: Promise<unknown>): Promise<MigrationError> {
  return assertRejects(() => migration, MigrationError);
}

/** An `onError` that skips every record, and adds its key to `keys`. */
export function skipInto(keys: string[]) {
  return (_: unknown, { key }: { key: string }) => keys.push(key);
}
