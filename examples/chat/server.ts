/** Serves the page, the login, and one WebSocket for each browser. Any number of copies may run. */

import type { IncomingMessage } from "node:http";
import { applyWSSHandler } from "@trpc/server/adapters/ws";
import { parseCookie } from "cookie";
import { build } from "esbuild";
import express from "express";
import { WebSocketServer } from "ws";
import { z } from "zod";
import { Name } from "./data.ts";
import { logIn, LOGIN_MS } from "./login.ts";
import { router } from "./router.ts";

const Credentials = z.object({ name: Name, password: z.string().min(8) });

const { outputFiles: [script] } = await build({
  entryPoints: [`${import.meta.dirname}/app.tsx`],
  bundle: true,
  minify: true,
  write: false,
});

/** A browser also sends its cookie when another site opens the WebSocket. */
function isFromOwnPage({ headers }: IncomingMessage): boolean {
  return URL.parse(headers.origin ?? "")?.host === headers.host;
}

const app = express();
app.get(
  "/",
  (_, response) =>
    response.sendFile("index.html", { root: import.meta.dirname }),
);
app.get("/app.js", (_, response) => response.type("js").send(script.text));
app.post("/login", express.urlencoded(), async (request, response) => {
  if (!isFromOwnPage(request)) return response.sendStatus(403);
  const { data } = Credentials.safeParse(request.body);
  const token = data && await logIn(data.name, data.password);
  if (!token) return response.redirect(303, "/?refused");
  response.cookie("token", token, {
    httpOnly: true,
    sameSite: "strict",
    maxAge: LOGIN_MS,
  });
  response.redirect(303, "/");
});
const server = app.listen(8002, "127.0.0.1", (error) => {
  if (error) throw error;
  console.log("Open http://127.0.0.1:8002");
});

applyWSSHandler({
  wss: new WebSocketServer({
    server,
    maxPayload: 100_000,
    verifyClient: ({ req }: { req: IncomingMessage }) => isFromOwnPage(req),
  }),
  router,
  // The router checks the token. After an error in here, the browser would only connect again.
  createContext: ({ req }) => ({
    token: parseCookie(req.headers.cookie ?? "").token ?? "",
  }),
  // Closes the socket of a browser that has stopped reading, whose results would fill the memory.
  keepAlive: { enabled: true },
});
