/**
 * The table of all commands, and the commands that describe `dkv` itself.
 *
 * @module
 */

import { RELEASE } from "../../base/version.ts";
import { commandNamed, lookUp } from "../arguments.ts";
import { command, type Commands } from "../command.ts";
import { SHELLS } from "../completions.ts";
import { DATABASE_FLAGS } from "../connection.ts";
import { EXIT } from "../exit.ts";
import { invalid, toggle } from "../flags.ts";
import { commandHelp, fullHelp, generalHelp } from "../help.ts";
import { JSON_FLAGS } from "../invocation.ts";
import { note } from "../terminal.ts";
import { backup, restore } from "./backup.ts";
import { bench } from "./bench.ts";
import { certs } from "./certs.ts";
import { database } from "./databases.ts";
import { compact, diff, history, revert } from "./history.ts";
import { reclaim } from "./reclaim.ts";
import { exporting, importing } from "./import_export.ts";
import { index } from "./indexes.ts";
import { browse, count, KEY_COMMANDS, list, watch } from "./keys.ts";
import { elect, lease, lock, locks } from "./locks.ts";
import { member } from "./members.ts";
import { cluster, demo, node } from "./node.ts";
import { queue } from "./queues.ts";
import { events, status, transferLeader, upgrade } from "./status.ts";
import { tenant } from "./tenants.ts";
import { top } from "./top.ts";
import { txn } from "./txn.ts";
import { auth, role, user } from "./users.ts";
import { verify } from "./verify.ts";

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
  usage: ["[COMMAND]", "--all"],
  about: "print help",
  examples: ["dkv help put"],
  flags: { all: toggle("describe all commands, variables and exit codes") },
  async run(cli) {
    const [name] = cli.expect("[COMMAND]");
    await cli.out.line(
      name === undefined
        ? (cli.flags.all ? fullHelp : generalHelp)(GROUPS)
        : commandHelp(name, commandNamed(name, COMMANDS)),
    );
  },
});

const shell = command({
  about: "type commands, with history and completion",
  details: [
    "dkv without a command does the same. The options apply to all commands. Ctrl-C ends the running command, and exit or Ctrl-D ends the shell.",
    `Quote a word with spaces as 'two words', or like a JSON string: "two\\nlines".`,
  ],
  permissions: ["run", "write"],
  flags: DATABASE_FLAGS,
  async run(cli) {
    if (Deno.stdin.isTerminal() && cli.out.isTerminal) {
      const { runShell } = await import("../shell.ts");
      return await runShell(cli, COMMANDS);
    }
    note(generalHelp(GROUPS));
    return EXIT.usage;
  },
});

/** The commands by task, in the order of the general help. */
const GROUPS: Record<string, Commands> = {
  "One key": KEY_COMMANDS,
  "Many keys": { list, count, browse, watch, txn, index, tenant },
  "Look back": { history, diff, revert, compact, reclaim },
  "Coordinate": { lease, lock, elect, locks, queue },
  "Save and load": { restore, backup, export: exporting, import: importing },
  "Run nodes": { node, cluster, demo, verify },
  "Operate": {
    status,
    top,
    events,
    "transfer-leader": transferLeader,
    upgrade,
    member,
    database,
  },
  "Secure": { certs, role, user, auth },
  "Tools": { shell, bench, completions, version, help },
};

const ALL: Commands = Object.assign({}, ...Object.values(GROUPS));

/**
 * All commands. Every run of `dkv` loads the modules of all commands. To keep the start fast, a
 * command must load slow modules with `import()`: the node, the configuration's schema, backups and
 * X.509.
 */
export const COMMANDS: Commands = {
  ...ALL,
  help: { ...help, actions: Object.keys(ALL) },
};
