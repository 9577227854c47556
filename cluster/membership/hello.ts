/**
 * The _hello_: the message with which a node introduces itself to another node, when it asks how to
 * start and whenever it connects. `Hello` in `proto/peer.proto` describes the fields.
 *
 * @module
 */

import { type Config, nodeOf } from "../../base/config.ts";
import { RELEASE } from "../../base/version.ts";
import type { Hello } from "../../proto/generated/peer.ts";
import { protocolVersionsAt } from "../peer/frame.ts";
import type { Identity } from "../peer/identity.ts";

/** What a hello says about the data of a member. */
export interface HelloData {
  readonly clusterVersion: number;
  /** Empty while the node doesn't know the id. */
  readonly clusterId: string;
  /** The position of the journal: the number of syncs so far. */
  readonly position: number;
}

/** `data` is null while the node's data directory is empty. */
export function helloOf(
  data: HelloData | null,
  { config, identity }: { config: Config; identity: Identity },
): Hello {
  return {
    ...protocolVersionsAt(data?.clusterVersion ?? identity.format),
    clusterName: config.cluster,
    fingerprint: identity.fingerprint,
    clusterId: data?.clusterId ?? "",
    nodeId: identity.nodeId,
    memberId: identity.memberId ?? "",
    incarnation: identity.incarnation,
    softwareVersion: RELEASE,
    address: nodeOf(config, identity.nodeId).address,
    position: data?.position ?? 0,
  };
}
