/** The tutorial's shop as a web server. `shop.mts` has the tutorial's code, with its worker. */

import { createServer } from "node:http";
import { buy } from "./shop.mts";

export const server = createServer(async ({ url }, response) => {
  const [, id, customer, product] = url.split("/");
  await buy(id, customer, product, 1);
  response.writeHead(201).end();
});
