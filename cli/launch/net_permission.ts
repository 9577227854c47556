/**
 * The addresses that a node may use, for `--allow-net`. Every entry has a port.
 *
 * A process gets its permissions when it starts, so they must also cover the nodes that are added
 * later. Deno 2.9 accepts `name:port`, `*.domain:port`, single IP addresses, and IPv4 networks. It
 * has no form for any name, for an IPv6 network, or for a range of ports.
 *
 * @module
 */

import { type Config, nodeOf } from "../../base/config.ts";
import { isIpAddress, isLoopback } from "../../base/network/address.ts";
import {
  type HostPort,
  joinHostPort,
  PORT_MAX,
} from "../../base/network/host_port.ts";

/**
 * If nodes share a machine, this many ports after each node's port are permitted too, for nodes
 * that are added there later.
 */
const NEXT_PORTS = 8;

/** The addresses of this node, of the other nodes, and of nodes that may be added later. */
export function permittedAddresses(config: Config, id: string): string[] {
  const { nodes, allowedPeers } = config;
  const { listen, listenHttp } = nodeOf(config, id);
  return [
    ...new Set([
      ...listenAddresses(listen),
      ...listenHttp === null ? [] : listenAddresses(listenHttp),
      ...nodes.map(({ address }) => address),
      ...allowedPeers.length > 0
        ? allowedPeers
        : nodes.flatMap((node) => neighborsOf(node, nodes)),
    ]),
  ];
}

/**
 * To listen on a host name, Deno also requires permission for its IP address. The address isn't
 * known here, so the node may use any IPv4 address, but only with this port.
 */
function listenAddresses(address: HostPort): string[] {
  const { host, port } = address;
  if (isIpAddress(host)) return [joinHostPort(address)];
  const resolved = isLoopback(host) ? ["127.0.0.1", "::1"] : ["0.0.0.0/0"];
  return [host, ...resolved].map((host) => joinHostPort({ host, port }));
}

/**
 * The addresses at which more nodes like `node` are likely to be added: the same port on other
 * machines, and if the node shares its machine, the next ports there.
 */
function neighborsOf(node: HostPort, nodes: readonly HostPort[]): string[] {
  const { host, port } = node;
  const hosts = [isLoopback(host) ? "127.0.0.0/8" : "0.0.0.0/0"];
  const [, domain] = host.match(/^[^.]+\.(.+)$/) ?? [];
  if (domain !== undefined && !isIpAddress(host)) hosts.push(`*.${domain}`);
  const isShared = isLoopback(host) ||
    nodes.some((other) => other !== node && other.host === host);
  const length = isShared ? Math.min(NEXT_PORTS, PORT_MAX - port) : 0;
  return [
    ...hosts.map((host) => ({ host, port })),
    ...Array.from({ length }, (_, at) => ({ host, port: port + at + 1 })),
  ].map(joinHostPort);
}
