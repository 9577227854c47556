/**
 * The table of all commands, and the commands that describe `dkv` itself.
 *
 * @module
 */

import { RELEASE } from "../../base/version.ts";
import { commandNamed, lookUp } from "../arguments.ts";
import { command, type Commands } from "../command.ts";
import { SHELLS } from "../completions.ts";
import { UsageError } from "../exit.ts";
import { invalid } from "../flags.ts";
import { commandHelp, generalHelp } from "../help.ts";
import { JSON_FLAGS } from "../invocation.ts";
import { BACKUP_COMMANDS } from "./backup.ts";
import { bench } from "./bench.ts";
import { certs } from "./certs.ts";
import { database } from "./databases.ts";
import { HISTORY_COMMANDS } from "./history.ts";
import { IMPORT_EXPORT_COMMANDS } from "./import_export.ts";
import { KEY_COMMANDS } from "./keys.ts";
import { LOCK_COMMANDS } from "./locks.ts";
import { member } from "./members.ts";
import { NODE_COMMANDS } from "./node.ts";
import { queue } from "./queues.ts";
import { STATUS_COMMANDS } from "./status.ts";
import { txn } from "./txn.ts";
import { USER_COMMANDS } from "./users.ts";

const completions = command({
  usage: ["bash | zsh | fish"],
  about: "print a shell completion script",
  examples: ['eval "$(dkv completions bash)"'],
  synonyms: ["completion"],
  actions: Object.keys(SHELLS),
  flags: {},
  async run(cli) {
    const [shell] = cli.expect("bash, zsh or fish");
    const script = lookUp(SHELLS, shell);
    if (script === undefined) {
      throw invalid("completions", Object.keys(SHELLS).join(", "), shell);
    }
    await cli.out.line(script(Object.entries(COMMANDS)));
  },
});

const version = command({
  about: "print the version",
  examples: ["dkv version"],
  flags: JSON_FLAGS,
  async run(cli) {
    const { deno } = Deno.version;
    await cli.print({ version: RELEASE, deno }, `dkv ${RELEASE}, Deno ${deno}`);
  },
});

const help = command({
  usage: ["[COMMAND]"],
  about: "print help",
  examples: ["dkv help put"],
  flags: {},
  async run({ positionals: [name, ...rest], out }) {
    if (name === undefined) return await out.line(generalHelp(COMMANDS));
    if (rest.length > 0) throw new UsageError("help takes one COMMAND");
    await out.line(commandHelp(name, commandNamed(name, COMMANDS)));
  },
});

const OTHERS: Commands = {
  ...KEY_COMMANDS,
  txn,
  ...HISTORY_COMMANDS,
  ...LOCK_COMMANDS,
  queue,
  ...STATUS_COMMANDS,
  ...BACKUP_COMMANDS,
  ...IMPORT_EXPORT_COMMANDS,
  database,
  member,
  certs,
  ...USER_COMMANDS,
  bench,
  ...NODE_COMMANDS,
  completions,
  version,
};

/**
 * All commands, in the order of the general help. Every start of `dkv` loads their modules, so an action
 * imports dynamically what is slow to load: the node, the configuration's schema, backups and X.509.
 */
export const COMMANDS: Commands = {
  ...OTHERS,
  help: { ...help, actions: [...Object.keys(OTHERS), "help"] },
};
