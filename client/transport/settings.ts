/**
 * The environment variables with the settings of a connection. A program that takes its addresses
 * from the environment follows all of these variables, or fails. Otherwise, a deployment could name
 * one database, and its program delete keys in another.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { mayReadVariable, variable } from "./runtime.ts";

const VARIABLES = {
  endpoints: "DKV_ENDPOINTS",
  database: "DKV_DATABASE",
  clusterId: "DKV_CLUSTER_ID",
  user: "DKV_USER",
  password: "DKV_PASSWORD",
  ca: "DKV_CA",
  cert: "DKV_CERT",
  key: "DKV_KEY",
} as const;

/** What a variable can say about a connection. */
export type ConnectionSetting = keyof typeof VARIABLES;

/**
 * Reads the variable of a setting; undefined if it is unset or empty.
 *
 * @throws {DkvError} CONFIG_INVALID if the program may not read it, because it may be set.
 */
export function readSetting(setting: ConnectionSetting): string | undefined {
  const name = VARIABLES[setting];
  if (mayReadVariable(name)) return variable(name);
  throw new DkvError(
    "CONFIG_INVALID",
    `The program can't read ${name}. On Deno, run it with --allow-env='DKV_*'. In a browser or an edge runtime, pass the addresses to connect`,
  );
}

/**
 * Throws if a connection would ignore a variable that is set. Silently following the variable
 * instead would be a guess, because the program's data may be in the database that it has used so
 * far.
 *
 * @param used What the connection would use; undefined for nothing. Leave out each setting that
 *   the caller has chosen on purpose.
 * @param wayOut Says how to choose a setting on purpose, as the beginning of a sentence.
 * @throws {DkvError} CONFIG_INVALID if a variable has another value.
 */
export function checkNoneIgnored(
  used: { readonly [Setting in ConnectionSetting]?: string | undefined },
  wayOut: (setting: ConnectionSetting) => string,
): void {
  for (const setting of Object.keys(used) as ConnectionSetting[]) {
    const wanted = readSetting(setting);
    if (wanted === undefined || wanted === used[setting]) continue;
    // Other values may be secret.
    const values = setting === "database"
      ? `: it names ${JSON.stringify(wanted)}, but DKV_ENDPOINTS leads to ${
        JSON.stringify(used[setting])
      }`
      : ", because DKV_ENDPOINTS doesn't say the same";
    throw new DkvError(
      "CONFIG_INVALID",
      `${VARIABLES[setting]} would be ignored${values}. ${
        wayOut(setting)
      }, or make the variables agree`,
    );
  }
}
