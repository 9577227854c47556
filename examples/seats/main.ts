/**
 * A web page for reserving seats. Every browser shows each reservation at once, and two visitors
 * never get the same seat, even if several copies of this server run.
 */

import { connect } from "@dkv/client";
import page from "./page.html" with { type: "text" };

const kv = await connect();
const seats = kv.prefix("seats/");

/** Reserves a seat. Only one visitor succeeds, because the seat must still be free. */
async function reserve(seat: string, visitor: string): Promise<boolean> {
  return await seats.putIfAbsent(seat, visitor);
}

/** Sends the reservations to a browser: the current ones first, then every change. */
function liveReservations(): Response {
  const changes = seats.watch({ withCurrent: true });
  const events = new ReadableStream<string>(
    {
      async pull(stream) {
        // A proxy closes a silent connection. Browsers ignore this comment.
        const timer = setInterval(() => stream.enqueue(":\n\n"), 15_000);
        const next = await changes.next().finally(() => clearInterval(timer));
        if (next.done) return;
        const { key: seat, entry } = next.value;
        const visitor = entry?.text() ?? null;
        stream.enqueue(`data: ${JSON.stringify({ seat, visitor })}\n\n`);
      },
      cancel: async () => void await changes.return(),
    },
    { highWaterMark: 0 },
  );
  const headers = {
    "content-type": "text/event-stream",
    "x-accel-buffering": "no", // Otherwise, nginx holds the events back.
  };
  return new Response(events.pipeThrough(new TextEncoderStream()), { headers });
}

async function handle(request: Request): Promise<Response> {
  const { pathname } = new URL(request.url);
  const [, folder, seat] = pathname.split("/");
  if (pathname === "/") {
    return new Response(page, { headers: { "content-type": "text/html" } });
  }
  if (folder !== "seats") return new Response("Not found", { status: 404 });
  if (request.method === "GET") return liveReservations();
  const free = await reserve(seat ?? "", await request.text());
  return new Response(null, { status: free ? 201 : 409 });
}

Deno.serve({ hostname: "127.0.0.1", port: 8000 }, handle);
