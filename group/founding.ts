/**
 * What the first leader of a new group writes into its log.
 *
 * @module
 */

import type { Request } from "../store/command.ts";
import type { GroupOptions } from "./group_options.ts";

/** The id of the cluster and, if it uses TLS, the change that enables authentication. */
export function foundingRequests(
  { clusterId, tokenSecret: secret }: GroupOptions,
): Request[] {
  const identify = { type: "identify", clusterId } as const;
  if (secret === "") return [identify];
  const change = { type: "enableAuth", secret, addRoot: true } as const;
  return [identify, { type: "changeUsers", change }];
}
