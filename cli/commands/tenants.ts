/**
 * The command `tenant`, which erases a tenant.
 *
 * @module
 */

import { counted } from "../../base/text.ts";
import { command } from "../command.ts";
import { connect, DATABASE_FLAGS } from "../connection.ts";
import { UsageError } from "../exit.ts";
import { toggle } from "../flags.ts";
import { type Actions, formsOf, type Invocation } from "../invocation.ts";
import { note } from "../terminal.ts";

const FLAGS = { yes: toggle("really delete the tenant"), ...DATABASE_FLAGS };

const ACTIONS: Actions<typeof erase> = { "erase NAME --yes": erase };

export const tenant = command({
  ...formsOf(ACTIONS),
  about: "erase a tenant with its keys, jobs and schedules",
  details: [
    "A tenant is the part of a key before its first /. erase works in steps; if it fails, run it again. Locks, leases, listeners and the history stay.",
  ],
  examples: ["dkv tenant erase acme --yes"],
  synonyms: ["tenants"],
  flags: FLAGS,
  async run(cli) {
    const [action, [name]] = cli.action(ACTIONS);
    await action(cli, name);
  },
});

async function erase(cli: Invocation<typeof FLAGS>, name: string) {
  if (name === "" || name.includes("/")) {
    throw new UsageError("The NAME of a tenant has no /, and isn't empty");
  }
  if (!cli.flags.yes) {
    throw new UsageError(
      `This deletes all keys, jobs, schedules and indexes below ${name}/. Add --yes if you mean it`,
    );
  }
  await using client = await connect(cli);
  const { deleted } = await client.tenants.erase(name);
  await cli.print({ deleted }, `${counted(deleted, "item")} deleted`);
}

/**
 * Lists show a declaration with a star as its tenant. A user who copies that prefix into a command
 * would believe that the command is about all tenants.
 */
export function noteStarTenant(prefix: string | undefined): void {
  if (!prefix?.startsWith("*/")) return;
  note(
    "dkv: this prefix means one tenant with the name *. For all, use --all-tenants",
  );
}
