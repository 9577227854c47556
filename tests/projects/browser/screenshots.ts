/**
 * Takes the pictures in README.md and docs/console.md, of a cluster with the data of a small shop.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { Admin } from "../../../client/admin.ts";
import { type Client, connect, json } from "../../../client/client.ts";
import { eventually, TestCluster } from "../../harness/cluster.ts";
import { runOn } from "../../harness/dkv.ts";
import { ROOT } from "../../harness/needs.ts";
import { type Browser, Tab } from "./browser.ts";

const NAMES = ["ann", "bob", "cem", "dora", "eli"];
const CHECKOUT = {
  currency: "EUR",
  freeShippingFrom: 50,
  providers: ["card", "invoice"],
  retries: 3,
};
const WIDE = { width: 1200, height: 760 };
const NARROW = { width: 390, height: 760 };
/** The pages in the documentation, with their color schemes. */
const DOCUMENTED = [
  "overview-light",
  "keys-dark",
  "records-light",
  "history-light",
  "live-dark",
  "queues-light",
];

function orderOf(at: number) {
  return json({
    customer: `${NAMES[at % 5]}@example.com`,
    placed: { $date: new Date(Date.UTC(2026, 10, 2, 9, 7 * at)) },
    total: 19.5 + at * 37 % 90,
    items: ["pear", "plum", "fig"].slice(at % 3),
    parcel: at % 4 ? { $numberLong: `3400434161094${100_000 + at}` } : null,
    isPaid: at % 4 > 0,
  });
}

async function fill(kv: Client): Promise<void> {
  await kv.databases.create("sessions");
  await kv.databases.create("events", {
    shards: 12,
    quota: { bytes: 2 ** 30 },
  });
  await Promise.all(
    Array.from(
      { length: 12_480 },
      (_, at) => kv.put(`orders/${100_000 + at}`, orderOf(at)),
    ),
  );
  for (const name of ["placed", "total"]) {
    await kv.indexes.create({ prefix: "orders/", name });
  }
  for (const name of NAMES) {
    await kv.put(`users/${name}/profile`, json({ name }));
    await kv.put(`carts/${name}`, json(["pear", "plum"]), { ttlMs: 1_800_000 });
  }
  await kv.put("config/checkout", json(CHECKOUT));
  await kv.put("config/banner", "Free shipping from 50 euros");
  await kv.put("config/flags/search", "on");
  const mail = kv.queue("mail");
  await mail.enqueue(json({ to: "bob@example.com", order: 100_017 }), {
    backoffMs: [],
  });
  const listener = await mail.listen(
    () => Promise.reject(new Error("550 mailbox is full")),
    { onError() {} },
  );
  await eventually(
    "a dead letter",
    async () => (await mail.status()).dead === 1,
  );
  await listener.stop();
  for (const name of NAMES) await kv.queue("invoices").enqueue(name);
}

/** Enqueues jobs in waves, and runs them. Some fail once, and some take long. */
async function resizeImages(kv: Client, signal: AbortSignal): Promise<void> {
  const images = kv.queue("images");
  await images.configure({
    rateLimit: { count: 40, perMs: 1000 },
    keep: { ageMs: 3_600_000, bytes: 2 ** 24 },
  });
  await images.schedule("sweep", "unused", {
    cron: "30 3 * * *",
    timeZone: "Europe/Berlin",
  });
  await images.schedule("sitemap", "all", { everyMs: 3_600_000 });
  await using _listener = await images.listen(async (job, context) => {
    const { product } = job.json<{ product: number }>();
    if (product % 15 === 0 && job.attempt === 1) throw new Error("503 from S3");
    await context.progress(`${10 + product * 37 % 90}%`);
    await delay(100 + product * 53 % 200);
    await context.complete(json({ sizes: [320, 1280] }));
  }, { concurrency: 5, onError() {} });
  for (let product = 1; !signal.aborted; product++) {
    await images.enqueue(json({ product }), { id: `resize-${product}` });
    await delay(1000 / (22 + 14 * Math.sin(Date.now() / 5000)));
  }
}

/** Reads and writes at a rate that rises and falls. */
async function shop(kv: Client, signal: AbortSignal): Promise<void> {
  for (let round = 0; !signal.aborted; round++) {
    const reads = Array.from(
      { length: 40 + 15 * Math.sin(round / 90) },
      (_, at) => kv.get(`orders/${100_000 + at}`),
    );
    const write = round % 10 === 0 &&
      kv.put(`stock/${NAMES[round / 10 % 5]}`, String(900 - round % 700));
    await Promise.all([...reads, write, delay(30)]);
  }
}

/** With `allDir`, it saves every page there: wide and narrow, light and dark. */
export async function takeScreenshots(
  browser: Browser,
  allDir: string | undefined,
): Promise<void> {
  await using cluster = await TestCluster.start({ kvConnect: {} });
  await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
  await fill(kv);
  await runOn(cluster, "role", "add", "shop");
  await runOn(
    cluster,
    "role",
    "grant",
    "shop",
    "read-write",
    "--prefix",
    "orders/",
  );
  await runOn(cluster, "user", "add", "web", "--no-password", "--role", "shop");
  // The nodes forget the peak of the load above.
  for (const id of cluster.ids) {
    await cluster.stop(id);
    await cluster.restart(id);
    await cluster.ready(id);
  }
  const stop = new AbortController();
  await kv.lock("jobs/nightly");
  const running = [
    shop(kv, stop.signal),
    resizeImages(kv, stop.signal),
    kv.lock("jobs/nightly", { signal: stop.signal }).catch(() => {}),
  ];
  await delay(25_000);
  const atMs = Date.now();
  await new Admin(kv).transferLeadership();
  await kv.put(
    "config/checkout",
    json({ ...CHECKOUT, freeShippingFrom: 5, retries: 0 }),
  );
  await kv.delete("config/banner");
  await kv.put("config/flags/wishlist", "on");
  await delay(20_000);
  await visitPages(browser, { url: cluster.httpUrl("node1"), atMs, allDir });
  stop.abort();
  await Promise.all(running);
}

async function visitPages(
  browser: Browser,
  { url, atMs, allDir }: {
    url: string;
    atMs: number;
    allDir: string | undefined;
  },
): Promise<void> {
  const places = {
    overview: ["", "became leader"],
    keys: ["keys?key=config/checkout", "freeShippingFrom"],
    records: ["keys?folder=orders/", "customer"],
    history: [`history?prefix=config/&at=${atMs}`, "1 created"],
    versions: [`history?key=config/checkout&at=${atMs}`, "retries"],
    live: ["live", "stock/"],
    backlogs: ["queues", "invoices"],
    dead: ["queues?queue=queue:mail/", "mailbox is full"],
    queues: ["queues?queue=queue:images/&state=running", "resize-"],
    admin: ["admin", "orders/"],
  } as const;
  for (const colorScheme of ["light", "dark"] as const) {
    for (const viewport of allDir ? [WIDE, NARROW] : [WIDE]) {
      await using tab = await Tab.open(browser, url, {
        colorScheme,
        viewport,
      });
      for (const [page, [place, text]] of Object.entries(places)) {
        const name = `${page}-${colorScheme}`;
        if (!allDir && !DOCUMENTED.includes(name)) continue;
        await tab.go(place);
        await tab.see(text);
        if (page === "history") {
          await tab.page.getByText("config/checkout").click();
        }
        // These pages show only what happens while they are open.
        await delay(
          { live: 2000, queues: allDir ? 5000 : 40_000 }[page] ?? 300,
        );
        await tab.page.screenshot(
          allDir
            ? {
              path: `${allDir}/${name}-${viewport.width}.png`,
              fullPage: true,
            }
            : {
              path: `${ROOT}docs/console-${page}.png`,
              fullPage: page === "history" || page === "queues",
            },
        );
      }
    }
  }
}
