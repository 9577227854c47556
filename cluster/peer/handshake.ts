/**
 * The handshake between two nodes: both ends of a connection introduce themselves with a `Hello`,
 * and each checks the other's. A node refuses another node that runs an incompatible release,
 * belongs to another cluster, or isn't the node that it expects. `inbound.ts` and `outbound.ts`
 * exchange the hellos.
 *
 * @module
 */

import {
  CLUSTER_VERSION_MAX,
  CLUSTER_VERSION_MIN,
  OLD_CLUSTER_ADVICE,
} from "../../base/version.ts";
import { clusterVersionsOf } from "./frame.ts";
import type { Hello } from "../../proto/generated/peer.ts";
import { digestOf, isRejoined } from "./identity.ts";
import { MAJORITY_WARNING } from "../../base/errors.ts";

/** The id of a node in the configuration file. */
export type NodeId = string;

/** The requirements that {@linkcode refusalOf} checks in a hello. */
export interface Expectation {
  /** The hello of this node. */
  readonly own: Hello;
  /**
   * The acceptable ids: the id of the dialed node, or for incoming calls, the ids of all other
   * nodes.
   */
  readonly nodes: readonly NodeId[];
  /**
   * The last check of the other node's hello: returns a reason to refuse the node, or null. In that
   * hello, `incarnation` is already replaced with its digest: see {@linkcode withDigest}.
   */
  readonly admit: (hello: Hello) => string | null;
}

/** A text from another node is cut to this length before it appears in an error or in the log. */
const QUOTED_CHARACTERS_MAX = 64;

/**
 * Returns a hello in which the incarnation, the secret id of a data directory, is replaced with its
 * SHA-256 digest. This node responds with the digest, because anyone can call it, and could use the
 * id to pose as this node. It also converts the hellos that it receives, because it remembers only
 * digests.
 */
export function withDigest(hello: Hello): Hello {
  const { incarnation } = hello;
  return incarnation === ""
    ? hello
    : { ...hello, incarnation: digestOf(incarnation) };
}

/**
 * Returns null if the two nodes may connect, otherwise a sentence that names both and the reason.
 */
export function refusalOf(hello: Hello, expected: Expectation): string | null {
  const { own, admit } = expected;
  const mismatch = firstMismatch(hello, expected) ?? admit(hello);
  if (mismatch === null) return null;
  return `${own.nodeId} refuses ${quote(hello.nodeId)}: ${mismatch}`;
}

function firstMismatch(
  hello: Hello,
  { own, nodes }: Expectation,
): string | null {
  const differs = (
    what: string,
    field: "clusterName" | "fingerprint" | "clusterId",
  ) => `its ${what} is ${quote(hello[field])}, not ${quote(own[field])}. `;
  const version = versionMismatch(hello, own);
  if (version !== null) return version;
  if (hello.clusterName !== own.clusterName) {
    return differs("cluster", "clusterName") +
      "Correct the configuration file of the node that is wrong";
  }
  // Initial members must agree on the list of initial members, or they would disagree on what a
  // majority is. A node that joined later learned the voters from the cluster, so its configuration
  // file may differ.
  const areInitial = !isRejoined(hello.memberId) && !isRejoined(own.memberId);
  if (areInitial && hello.fingerprint !== own.fingerprint) {
    return differs("fingerprint of the initial members", "fingerprint") +
      "List the same node ids in both configuration files, or, if one of the nodes is " +
      "new, add it to the cluster and start it with a new data directory";
  }
  if (hello.clusterId && own.clusterId && hello.clusterId !== own.clusterId) {
    return differs("cluster id", "clusterId") +
      "One of the two data directories belongs to another cluster: " +
      `start that node with the right one, or move this one aside. ${MAJORITY_WARNING}`;
  }
  if (hello.nodeId === own.nodeId) {
    return "it has the same id. Either two nodes run with one id, or an address is wrong";
  }
  if (!nodes.includes(hello.nodeId)) {
    return `expected ${
      nodes.map(quote).join(" or ") || "no other node"
    }. Check the addresses in the configuration files, or add the node to the cluster`;
  }
  if (hello.incarnation === "") return "it sent no id of its data directory";
  return null;
}

/**
 * Returns a reason to refuse the other node if either node doesn't support the cluster version that
 * the other node uses; otherwise null.
 */
function versionMismatch(hello: Hello, own: Hello): string | null {
  const { current, max } = clusterVersionsOf(hello);
  const isOlder = max < clusterVersionsOf(own).current;
  if (!isOlder && current <= CLUSTER_VERSION_MAX) return null;
  const speaks = ({ protocolVersion, softwareVersion }: Hello) =>
    `speaks version ${protocolVersion} of the peer protocol (dkv ${
      quote(softwareVersion)
    })`;
  const older = isOlder ? quote(hello.nodeId) : own.nodeId;
  const advice = max < CLUSTER_VERSION_MIN
    ? `These releases can't form a cluster. ${OLD_CLUSTER_ADVICE}`
    : `The cluster no longer supports the older release: upgrade dkv on ${older}`;
  return `it ${speaks(hello)}, ${own.nodeId} ${speaks(own)}. ${advice}`;
}

/** A text from another node in quotes, cut if it is long. */
export function quote(text: string): string {
  const characters = [...text];
  const kept = JSON.stringify(
    characters.splice(0, QUOTED_CHARACTERS_MAX).join(""),
  );
  return characters.length === 0 ? kept : `${kept}…`;
}
