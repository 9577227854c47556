/**
 * Serves any number of shops, and keeps nothing in memory: any number of copies can run, and any
 * node of dkv can fail.
 */

import { DkvRateLimitStore } from "@dkv/client/express-rate-limit";
import { DkvSessionStore } from "@dkv/client/express-session";
import { KeyvDkv } from "@dkv/client/keyv";
import express from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import Keyv from "keyv";
import { client, orders } from "./data.js";

const cache = new Keyv({ store: new KeyvDkv({ client }), ttl: 600_000 });
const limit = rateLimit({
  store: new DkvRateLimitStore({ client }),
  keyGenerator: ({ session }) => `${session.shop}/${session.user}`,
  windowMs: 600_000,
  limit: 100,
});
// The first copy of the server chooses the secret that signs the cookies. Its key has no `/`, so
// it belongs to no shop.
await client.putIfAbsent("cookie-secret", crypto.randomUUID());

const app = express().use(session({
  store: new DkvSessionStore({ client }),
  secret: (await client.get("cookie-secret")).text(),
  cookie: { maxAge: 3_600_000, sameSite: "strict" },
  resave: false,
  saveUninitialized: false,
}));

app.post("/login/:shop/:user", (request, response, next) => {
  const { shop, user } = request.params; // A real shop would check a password here.
  if (!/^\w+$/.test(shop)) return response.status(400).send("Invalid shop\n");
  // Each login gets a new cookie. Otherwise, whoever knows the old cookie would be logged in, too.
  request.session.regenerate((error) => {
    if (error) return next(error);
    // Without "shop-", the shop with the name "shop" would own the key of the secret.
    request.session.shop = `shop-${shop}`;
    request.session.user = user;
    response.send(`Hello, ${user}\n`);
  });
});

app.get("/prices/:item", async ({ params: { item } }, response) => {
  let price = await cache.get(item);
  // The random number stands for a slow request to a supplier.
  if (!price) await cache.set(item, price = Math.ceil(900 * Math.random()));
  response.json({ item, price });
});

app.use(["/orders", "/shop"], ({ session }, response, next) => {
  if (session.user) next();
  else response.status(401).send("Please log in\n");
});

app.get("/orders", async ({ session: { shop, user }, query }, response) => {
  const page = { reverse: true, cursor: query.cursor };
  response.json(
    await orders.of(shop).by("newest").page({ equals: user, ...page }),
  );
});

app.post("/orders/:item", limit, async ({ session, params }, response) => {
  const id = crypto.randomUUID();
  const order = {
    user: session.user,
    item: params.item,
    createdAt: new Date(),
  };
  // There is no order without its job, and no job without its order.
  await client.tenants.of(session.shop).transaction(async (tx) => {
    await orders.of(session.shop).in(tx).put(id, order);
    tx.enqueue("receipts", id);
  });
  response.status(201).json({ id });
});

// A real shop would let only its owner do this.
app.delete("/shop", async ({ session }, response) => {
  response.json(await client.tenants.erase(session.shop));
});

// Users can still be logged in after an erase, but dkv takes no more orders for their shop.
app.use((error, _request, response, next) => {
  if (error.code !== "TENANT_ERASED") return next(error);
  response.status(410).send("This shop has closed\n");
});

app.listen(8001, "127.0.0.1", () => console.log("http://127.0.0.1:8001/"));
