/**
 * Heartbeats show a client that the node behind one particular call is alive. A client asks for
 * them in the metadata of the call. The node then sends an empty message whenever the response has
 * been silent for two seconds, and the client skips these messages.
 *
 * A PING of HTTP/2 or a second request can't do that job: a proxy answers the PING itself, and a
 * load balancer gives the second request to another node.
 *
 * @module
 */

/** The metadata that asks for heartbeats, with the value `1`. */
export const HEARTBEATS_HEADER = "dkv-heartbeats";

/** A node sends a heartbeat after this many silent ticks. These ticks last a second each. */
export const HEARTBEAT_TICKS = 2;

/**
 * A client gives a call up after more silent ticks than this. The socket alone would not tell: a
 * suspended process keeps its sockets open.
 */
export const SILENT_TICKS_MAX = 3 * HEARTBEAT_TICKS;
