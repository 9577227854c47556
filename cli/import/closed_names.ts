/**
 * Closes the names of the tenants that were erased in the exported database. They are closed after
 * the keys are written, because the export of an unfinished erase has both.
 *
 * @module
 */

import { counted, printable } from "../../base/encoding/text.ts";
import { hasVersion17 } from "../../base/version.ts";
import { closeTenant, isInUse } from "../../client/admin/closed_tenants.ts";
import type { Client } from "../../client/client.ts";
import type { NodeStatus } from "../../proto/formats/node_status.ts";
import { CommandError } from "../exit.ts";
import { note } from "../terminal.ts";
import type { ImportSource } from "./source.ts";

/** How many names an import works on at once. */
const CALLS_MAX = 64;

async function forEachName(
  { closedTenants }: ImportSource,
  call: (prefix: Uint8Array) => Promise<void>,
): Promise<void> {
  for (let at = 0; at < closedTenants.length; at += CALLS_MAX) {
    await Promise.all(closedTenants.slice(at, at + CALLS_MAX).map(call));
  }
}

/**
 * Call after the first pass.
 *
 * @throws {CommandError} if the cluster can't close names, or if a name belongs to a tenant of the
 *   target, who would be locked out.
 */
export async function checkClosedNames(
  source: ImportSource,
  { client, status }: { client: Client; status: NodeStatus },
): Promise<void> {
  if (source.closedTenants.length > 0 && !hasVersion17(status)) {
    throw new CommandError(
      "The export has the closed names of erased tenants, which need cluster version 17. Run dkv upgrade finalize",
    );
  }
  // The keys of an unfinished erase may come from the first part of this import.
  if (source.isContinued) return;
  await forEachName(source, async (prefix) => {
    if (!await isInUse(client, prefix)) return;
    throw new CommandError(
      `The tenant ${
        printable(prefix.subarray(0, -1))
      } is erased in the export, but has keys in this database. ` +
        "Erase it here, too, or remove its closedTenant line and add --unverified",
    );
  });
}

export async function closeNames(
  source: ImportSource,
  client: Client,
): Promise<void> {
  await forEachName(source, (prefix) => closeTenant(client, prefix));
  const { length } = source.closedTenants;
  if (length > 0) {
    note(`dkv: closed the ${counted(length, "name")} of erased tenants`);
  }
}
