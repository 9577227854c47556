/**
 * `deno task bench`: the command line of all benchmarks. See README.md.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { subcommandOf } from "../task_arguments.ts";
import { age } from "./age.ts";
import { api } from "./api.ts";
import { auth } from "./auth.ts";
import { backup } from "./backup.ts";
import { withCleanup } from "./cleanup.ts";
import { compare, tls } from "./compare.ts";
import { copy } from "./copy.ts";
import { distance } from "./distance.ts";
import { failover } from "./failover.ts";
import { idle } from "./idle.ts";
import { indexes } from "./indexes.ts";
import { growth } from "./growth.ts";
import { BadOption, Options } from "./options.ts";
import { queue } from "./queue.ts";
import { replica } from "./replica.ts";
import { scale } from "./scale.ts";
import { schedules } from "./schedules.ts";
import { shards } from "./shards.ts";
import { size } from "./size.ts";
import { stall } from "./stall.ts";
import { summary } from "./summary.ts";
import { tenants } from "./tenants.ts";
import { transactions } from "./transactions.ts";
import { verify } from "./verify.ts";

const BENCHMARKS = new Map(
  Object.entries({
    summary,
    compare,
    age,
    api,
    growth,
    scale,
    replica,
    copy,
    verify,
    tls,
    shards,
    stall,
    failover,
    distance,
    backup,
    queue,
    indexes,
    transactions,
    tenants,
    schedules,
    idle,
    auth,
    size,
  }),
);
const USAGE = [
  "Usage: deno task bench [SUBCOMMAND] [OPTIONS]",
  ...BENCHMARKS.entries().map(([name, { usage }]) => `${name}: ${usage}`),
].join("\n\n");

const { name = "compare", args } = subcommandOf(Deno.args);
try {
  const benchmark = BENCHMARKS.get(name);
  if (!benchmark) throw new BadOption(`Unknown subcommand: ${name}`);
  const options = new Options(args, benchmark.usage);
  if (options.flag("help")) console.log(USAGE);
  else Deno.exit(await withCleanup((all) => benchmark.run(options, all)));
} catch (error) {
  if (error instanceof BadOption) console.error(`${error.message}\n\n${USAGE}`);
  // The message of a DkvError is meant for users. Other errors are bugs and need a stack trace.
  else console.error(error instanceof DkvError ? error.message : error);
  Deno.exit(error instanceof BadOption ? 2 : 1);
}
