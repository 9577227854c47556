/**
 * Ports for the servers that tests start and restart. Nothing listens on such a port for seconds at a time,
 * so it must not be one that the kernel gives to other sockets meanwhile: those begin at 32768 on Linux.
 *
 * @module
 */

const FIRST_PORT = 10_000;
const PORTS = 22_000;

/** Counts up, so that a test never gets a port twice. Test files that run in parallel begin far apart. */
let next = Math.floor(Math.random() * PORTS);

/** Listens on a free port of 127.0.0.1. */
export function listenAnywhere(): Deno.TcpListener {
  for (let attempts = 1;; attempts++) {
    const port = FIRST_PORT + next++ % PORTS;
    try {
      return Deno.listen({ hostname: "127.0.0.1", port });
    } catch (error) {
      const isTaken = error instanceof Deno.errors.AddrInUse;
      if (!isTaken || attempts === PORTS) throw error;
      next += Math.floor(Math.random() * PORTS); // Another test file may be counting here.
    }
  }
}

/** Returns addresses of 127.0.0.1 whose ports are free at the moment. */
export function freeAddresses(count: number): string[] {
  const listeners = Array.from({ length: count }, listenAnywhere);
  for (const listener of listeners) listener.close();
  return listeners.map(({ addr }) => `127.0.0.1:${addr.port}`);
}
