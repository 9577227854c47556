/**
 * Ports for the servers that tests start and restart. Nothing listens on such a port for seconds at
 * a time, so it must not be one that the kernel gives to other sockets meanwhile: these ports begin
 * at 32768 on Linux.
 *
 * @module
 */

import { has } from "./needs.ts";

/**
 * Above 10080, the highest port to which `fetch` and browsers refuse to connect (Fetch Standard,
 * "Port blocking"). A node on that port would never answer a test's request for its health.
 */
const FIRST_PORT = 10_200;
const BLOCKS = 110;
const BLOCK_PORTS = 200;

/**
 * Test files run in parallel, and one must not take the port of another one's stopped node. So each
 * uses its own block of ports, and claims it by listening on the first one.
 */
const block = claimBlock();
/** Counts up, so that a port recurs only after all others of the block. */
let next = 0;

/**
 * The first port of a block. It is shared if all blocks are taken, or without permission to listen.
 */
function claimBlock(): { port: number; claim: Deno.TcpListener | null } {
  const first = Math.floor(Math.random() * BLOCKS);
  const portOf = (at: number) =>
    FIRST_PORT + (first + at) % BLOCKS * BLOCK_PORTS;
  for (let at = 0; at < BLOCKS && has(["net"]); at++) {
    const claim = listenIfFree(portOf(at));
    if (claim !== null) return { port: portOf(at), claim };
  }
  return { port: portOf(0), claim: null };
}

function listenIfFree(port: number): Deno.TcpListener | null {
  try {
    return Deno.listen({ hostname: "127.0.0.1", port });
  } catch (error) {
    if (error instanceof Deno.errors.AddrInUse) return null;
    throw error;
  }
}

/** Listens on a free port of 127.0.0.1. */
export function listenAnywhere(): Deno.TcpListener {
  for (let attempt = 1; attempt < BLOCK_PORTS; attempt++) {
    const listener = listenIfFree(block.port + 1 + next++ % (BLOCK_PORTS - 1));
    if (listener !== null) return listener;
  }
  throw new Error(`All ${BLOCK_PORTS} ports from ${block.port} on are in use`);
}

/** Returns addresses of 127.0.0.1 whose ports are free at the moment. */
export function freeAddresses(count: number): string[] {
  const listeners = Array.from({ length: count }, listenAnywhere);
  for (const listener of listeners) listener.close();
  return listeners.map(({ addr }) => `127.0.0.1:${addr.port}`);
}
