/**
 * Two people use `examples/chat` in Chromium, while its server restarts. The arguments are the
 * folder of the installed example, its URL, and the URL of its only node's metrics.
 *
 * @module
 */

import { assertEquals, assertGreater } from "@std/assert";
import { request } from "node:http";
import { Subprocess } from "../../../cli/launch/launcher.ts";
import { eventually } from "../../harness/cluster.ts";
import { launch, type Page } from "../browser/browser.ts";

const [cwd = "", url = "", metricsUrl = ""] = Deno.args;
const PASSWORD = "correct horse";
/** Messages are text, even if they look like HTML. */
const textOf = (number: number) => `<i>${number}</i>`;

async function startServer(): Promise<Subprocess> {
  const server = new Subprocess("node", { args: ["server.ts"], cwd });
  await server.waitForLine(`Open ${url}`);
  return server;
}

async function logIn(
  page: Page,
  { name, password = PASSWORD }: { name: string; password?: string },
) {
  await page.getByLabel("Name").fill(name);
  await page.getByLabel("Password").fill(password);
  await press(page, "Log in");
}

function button(page: Page, name: string) {
  return page.getByRole("button", { name, exact: true });
}

function press(page: Page, name: string): Promise<void> {
  return button(page, name).click();
}

async function send(page: Page, number: number): Promise<void> {
  await page.getByLabel("Message").fill(textOf(number));
  await page.getByLabel("Message").press("Enter");
  await page.getByText(textOf(number), { exact: true }).waitFor();
}

/** Waits until a page shows both ends, and checks that it has each message between them once. */
async function assertShows(
  page: Page,
  [first, last]: [number, number],
): Promise<void> {
  for (const end of [first, last]) {
    await page.getByText(textOf(end), { exact: true }).waitFor();
  }
  assertEquals(
    await page.locator("li span").allTextContents(),
    Array.from({ length: last - first + 1 }, (_, at) => textOf(first + at)),
  );
}

/** The status with which the server answers a page of `origin` that opens a WebSocket. */
function statusOfUpgrade(origin: string): Promise<number | undefined> {
  const headers = {
    origin,
    connection: "upgrade",
    upgrade: "websocket",
    "sec-websocket-version": "13",
    "sec-websocket-key": btoa("sixteen letters!"),
  };
  return new Promise((resolve, reject) => {
    request(url, { headers })
      .on("response", (response) => resolve(response.resume().statusCode))
      .on(
        "upgrade",
        ({ statusCode }, socket) => (socket.destroy(), resolve(statusCode)),
      )
      .on("error", reject).end();
  });
}

async function countWatches(): Promise<number> {
  const metrics = await (await fetch(metricsUrl)).text();
  return Number(metrics.match(/^dkv_watchers\S* (\d+)$/m)![1]);
}

await using browser = await launch();
await using servers = new AsyncDisposableStack();
const first = servers.use(await startServer());
const errors: Error[] = [];

async function visit(): Promise<Page> {
  const page = await browser.newPage();
  page.setDefaultTimeout(60_000);
  page.on("pageerror", (error) => errors.push(error));
  await page.goto(url);
  return page;
}

const ann = await visit(), bob = await visit();
await logIn(ann, { name: "ann" });
for (let number = 1; number <= 42; number++) await send(ann, number);

// A wrong password, and another site, get nothing.
await logIn(bob, { name: " Ann", password: "wrong horse" });
await bob.getByText("Wrong name or password.").waitFor();
assertEquals(
  [await statusOfUpgrade(url), await statusOfUpgrade("http://other.test")],
  [101, 401],
);

await logIn(bob, { name: "bob" });
await assertShows(bob, [23, 42]);
await button(bob, "#general").waitFor();
let sockets = 0;
bob.on("websocket", () => sockets++);
await bob.reload();
await assertShows(bob, [23, 42]);

// New messages push no older message out of the list.
await send(ann, 43);
await press(bob, "Older messages");
await send(ann, 44);
await assertShows(bob, [3, 44]);
assertEquals(sockets, 1);

// Bob is offline while the server restarts, and while Ann writes again.
await bob.context().setOffline(true);
first.kill("SIGKILL");
await bob.getByText("Connecting…").waitFor();
servers.use(await startServer());
await send(ann, 45);
await assertShows(bob, [3, 44]);
await bob.context().setOffline(false);
await assertShows(bob, [3, 45]);
await press(bob, "Older messages");
await assertShows(bob, [1, 45]);

await press(ann, "#random");
for (const number of [101, 102]) await send(ann, number);
await press(bob, "#random 2");
await assertShows(bob, [101, 102]);
await button(bob, "#random").waitFor();

// A logout ends the views of its login, and closing a page ends the page's views.
await press(bob, "Log out");
await bob.getByLabel("Password").waitFor();
assertGreater(await countWatches(), 0);
await ann.close();
await eventually("the watches end", async () => await countWatches() === 0);
assertEquals(errors, []);
console.log("done");
