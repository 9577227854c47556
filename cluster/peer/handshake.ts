/**
 * The handshake between two nodes: both ends of a connection introduce themselves with a `Hello`,
 * and each checks the other's.
 *
 * @module
 */

import {
  CLUSTER_VERSION_MAX,
  CLUSTER_VERSION_MIN,
  RESTORE_ADVICE,
} from "../../base/version.ts";
import { clusterVersionsOf, protocolVersionsAt } from "./frame.ts";
import type { Hello } from "../../proto/generated/peer.ts";
import { digestOf, isRejoined } from "./identity.ts";

/** The id of a node in the configuration file. */
export type NodeId = string;

/** How a node introduces itself. The fields of a `Hello` that can change are functions. */
export interface PeerIdentity
  extends Omit<Hello, "protocolVersion" | "clusterId" | "position"> {
  readonly clusterId: () => string;
  readonly clusterVersion: () => number;
  readonly position: () => number;
}

/** The requirements that {@linkcode refusalOf} checks in a hello. */
export interface Expectation {
  readonly identity: PeerIdentity;
  /** The acceptable ids: the id of the dialed node, or for incoming calls, the ids of all other nodes. */
  readonly nodes: ReadonlySet<NodeId>;
  /** The last check: returns a reason to refuse, or null. The hello has only the digest. */
  readonly admit: (hello: Hello) => string | null;
}

/** Longer texts from other nodes are cut in messages. */
const QUOTED_CHARACTERS_MAX = 64;

/** The hello of this node. */
export function helloOf(identity: PeerIdentity): Hello {
  const { clusterId, clusterVersion, position, ...rest } = identity;
  return {
    ...protocolVersionsAt(clusterVersion()),
    ...rest,
    clusterId: clusterId(),
    position: position(),
  };
}

/**
 * Replaces the incarnation with its digest: in responses, because anyone can ask, and in what others
 * send, because this node remembers only digests.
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
  const { identity } = expected;
  const mismatch = firstMismatch(hello, expected) ?? expected.admit(hello);
  if (mismatch === null) return null;
  return `${identity.nodeId} refuses ${quote(hello.nodeId)}: ${mismatch}`;
}

function firstMismatch(hello: Hello, expected: Expectation): string | null {
  const { identity, nodes } = expected;
  const version = versionMismatch(hello, identity);
  if (version !== null) return version;
  const { clusterName: theirs } = hello;
  const { clusterName: ours } = identity;
  if (theirs !== ours) {
    const text = differs("cluster", { theirs, ours });
    return `${text}. Correct the configuration file of the node that is wrong`;
  }
  const initial = fingerprintMismatch(hello, identity);
  if (initial !== null) return initial;
  const clusterId = identity.clusterId();
  if (hello.clusterId !== "" && clusterId !== "") {
    if (hello.clusterId !== clusterId) {
      return `${
        differs("cluster id", { theirs: hello.clusterId, ours: clusterId })
      }. One of the two data directories belongs to another cluster: ` +
        "start that node with the right one, or move this one aside";
    }
  }
  if (hello.nodeId === identity.nodeId) {
    return "it has the same id. Either two nodes run with one id, or an address is wrong";
  }
  if (!nodes.has(hello.nodeId)) {
    return `expected ${
      [...nodes].map(quote).join(" or ") || "no other node"
    }. Check the addresses in the configuration files, or add the node to the cluster`;
  }
  if (hello.incarnation === "") return "it sent no id of its data directory";
  return null;
}

/** Each node must support the cluster version of the other one. */
function versionMismatch(hello: Hello, identity: PeerIdentity): string | null {
  const { current, max } = clusterVersionsOf(hello);
  const own = identity.clusterVersion();
  if (own <= max && current <= CLUSTER_VERSION_MAX) return null;
  const speaks = ({ protocolVersion, softwareVersion }: Hello) =>
    `speaks version ${protocolVersion} of the peer protocol (dkv ${
      quote(softwareVersion)
    })`;
  const older = own > max ? quote(hello.nodeId) : identity.nodeId;
  const advice = max < CLUSTER_VERSION_MIN
    ? `These releases can't form a cluster. ${RESTORE_ADVICE}`
    : `The cluster no longer supports the older release: upgrade dkv on ${older}`;
  const ours = speaks(helloOf(identity));
  return `it ${speaks(hello)}, ${identity.nodeId} ${ours}. ${advice}`;
}

/**
 * Initial members must agree on the list of initial members, or they would disagree on what a majority is. A node
 * that joined later learned the voters from the cluster, so its configuration file may differ.
 */
function fingerprintMismatch(
  hello: Hello,
  identity: PeerIdentity,
): string | null {
  if (isRejoined(hello.memberId) || isRejoined(identity.memberId)) return null;
  const { fingerprint: theirs } = hello;
  const { fingerprint: ours } = identity;
  if (theirs === ours) return null;
  const text = differs("fingerprint of the initial members", { theirs, ours });
  return `${text}. List the same node ids in both configuration files, or, if one of the nodes is ` +
    "new, add it to the cluster and start it with a new data directory";
}

function differs(
  what: string,
  { theirs, ours }: { theirs: string; ours: string },
): string {
  return `its ${what} is ${quote(theirs)}, not ${quote(ours)}`;
}

/** A text from another node in quotes, cut if it is long. */
export function quote(text: string): string {
  const characters = [...text];
  if (characters.length <= QUOTED_CHARACTERS_MAX) return JSON.stringify(text);
  return `${
    JSON.stringify(characters.slice(0, QUOTED_CHARACTERS_MAX).join(""))
  }…`;
}
