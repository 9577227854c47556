/**
 * A shop with logins, a cache, a rate limit and jobs. It keeps nothing in memory, so any number of
 * copies can run, and it loses nothing when a node of dkv fails.
 */

import { randomUUID } from "node:crypto";
import { connect, json } from "@dkv/client";
import { DkvRateLimitStore } from "@dkv/client/express-rate-limit";
import { DkvSessionStore } from "@dkv/client/express-session";
import { KeyvDkv } from "@dkv/client/keyv5";
import express from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import Keyv from "keyv";

const MINUTE_MS = 60_000;

const client = await connect();
const cache = new Keyv({ store: new KeyvDkv({ client }), ttl: 10 * MINUTE_MS });

// The first copy of the server chooses the secret that signs the cookies.
await client.putIfAbsent("shop/secret", randomUUID());

const app = express();
app.use(session({
  store: new DkvSessionStore({ client }),
  secret: (await client.get("shop/secret")).text(),
  cookie: { maxAge: 60 * MINUTE_MS, sameSite: "strict" },
  resave: false,
  saveUninitialized: false,
}));

// A real shop would check a password here.
app.post("/login/:user", (request, response) => {
  request.session.user = request.params.user;
  response.send(`Hello, ${request.session.user}\n`);
});

app.get("/prices/:item", async ({ params: { item } }, response) => {
  let price = await cache.get(item);
  if (price === undefined) {
    price = 100 + Math.floor(900 * Math.random()); // Stands for a slow request to a supplier.
    await cache.set(item, price);
  }
  response.json({ item, price });
});

app.use("/orders", (request, response, next) => {
  if (request.session.user) next();
  else response.status(401).send("Please log in\n");
});

const limit = rateLimit({
  store: new DkvRateLimitStore({ client }),
  keyGenerator: (request) => request.session.user,
  windowMs: 10 * MINUTE_MS,
  limit: 100,
});

app.post("/orders/:item", limit, async (request, response) => {
  const { session: { user }, params: { item } } = request;
  const key = `orders/${randomUUID()}`;
  // One transaction: there is no order without its job, and no job without its order.
  await client.atomic()
    .put(key, json({ user, item }))
    .enqueue("receipts", key)
    .commit();
  response.status(201).json({ key });
});

app.listen(8001, "127.0.0.1", () => {
  console.log("Listening on http://127.0.0.1:8001/");
});
