/**
 * The drills for databases, keys, indexes and queues.
 *
 * @module
 */

import { eventually } from "../../../harness/cluster.ts";
import type { DrillSite } from "../../../harness/drill_site.ts";
import type { Action, Drill } from "../../../harness/drills.ts";

const inEvents = (words: string) => `dkv ${words} --database events`;
const inOrders = (words: string) => `dkv ${words} --database orders`;
const ORDERS = "dkv database create orders";
/** Both shards have some of the keys. */
const EVENTS = [
  "dkv database create events --shards 2",
  ...["ann", "bob", "eve"].map((name) => inEvents(`put ${name}/1 old`)),
];
const eventsLeft = (
  count: number,
): Action => [inEvents("count"), new RegExp(`^${count}\n`)];

const KEYS: Drill[] = [
  { line: "dkv database", before: EVENTS, prints: /^events +2/m },
  { line: inEvents("get ann/1"), before: EVENTS, prints: /old/ },
  { line: inEvents("count"), before: EVENTS, prints: /^3/ },
  { line: inEvents("browse"), before: EVENTS, prints: /ann\// },
  { line: inEvents("history ann/1"), before: EVENTS, prints: /old/ },
  { line: "dkv top --once --sort written", before: EVENTS, prints: /WRITTEN/ },
  {
    line: ORDERS,
    again: /DATABASE_EXISTS/,
    fills: "node1",
    after: [[inOrders("put a 1"), /^revision/]],
  },
  {
    line: "dkv database del events --yes",
    before: EVENTS,
    again: /DATABASE_NOT_FOUND/,
    after: [[inEvents("count"), /DATABASE_NOT_FOUND/]],
  },
  {
    line: "dkv database clear events --yes",
    before: EVENTS,
    after: [eventsLeft(0)],
  },
  {
    line: "dkv database quota orders --max-keys 10",
    before: [`${ORDERS} --max-keys 1`, inOrders("put a 1")],
    after: [[inOrders("put b 1"), /^revision/]],
  },
  {
    line: inEvents("put ann/1 new"),
    before: EVENTS,
    fills: "node1",
    after: [[inEvents("get ann/1"), /^new/]],
  },
  {
    line: inEvents("del --prefix ann/"),
    before: EVENTS,
    again: /0 keys deleted/,
    after: [eventsLeft(2)],
  },
  {
    line: inEvents("tenant erase ann --yes"),
    before: EVENTS,
    after: [eventsLeft(2)],
  },
  {
    line: inEvents("tenant reopen ann"),
    before: [...EVENTS, inEvents("tenant erase ann --yes")],
    after: [[inEvents("put ann/1 new"), /^revision/]],
  },
  {
    line: inEvents("reclaim --prefix ann/ --yes"),
    before: EVENTS,
    after: [eventsLeft(2)],
  },
  {
    line: inEvents("compact --yes"),
    before: [...EVENTS, ...EVENTS.slice(1)],
    after: ["ann", "bob", "eve"].map((
      name,
    ) => [inEvents(`get ${name}/1 --revision 2`), /REVISION_COMPACTED/]),
  },
  {
    line: inOrders("revert a --deleted --revision 2"),
    before: [ORDERS, inOrders("put a old"), inOrders("del a")],
    fills: "node1",
    after: [[inOrders("get a"), /^old/]],
  },
];

const EXPORT = inEvents("export ann/ --file ./ann.jsonl");
const DELETE = inEvents("del --prefix ann/");
const IMPORT = inEvents("import ./ann.jsonl");

const TENANT: Drill[] = [{
  line: EXPORT,
  before: EVENTS,
  fills: "operator",
  after: [DELETE, [IMPORT, /1 record imported/], eventsLeft(3)],
}, {
  line: IMPORT,
  before: [...EVENTS, EXPORT, DELETE],
  fills: "node1",
  after: [eventsLeft(3)],
}];

const index = (action: string) => inOrders(`index ${action} --prefix p/`);
const RECORDS = [
  ORDERS,
  inOrders(`put p/1 '{"n":1}'`),
  inOrders(`put p/2 '{"n":2}'`),
];
const INDEXED = [...RECORDS, index("create n")];

const INDEXES: Drill[] = [
  { line: index("list"), before: INDEXED, prints: /ready/ },
  { line: index("query n"), before: INDEXED, prints: /p\/2/ },
  {
    line: index("create n --unique"),
    before: RECORDS,
    fills: "node1",
    after: [[index("query n --equals 2"), /^p\/2/]],
  },
  {
    line: index("del n --equals 1"),
    before: INDEXED,
    again: /0 records/,
    after: [[inOrders("list --keys-only"), /^p\/2\n$/]],
  },
  {
    line: index("drop n"),
    before: INDEXED,
    again: /no index/i,
    after: [[index("query n"), /no index/i]],
  },
];

/** Gives the queue `mail` a dead letter, a ready message and a schedule. */
async function addMail(site: DrillSite): Promise<void> {
  await using kv = await site.connect("orders");
  const mail = kv.queue("mail");
  await mail.enqueue("ann", { id: "ann", backoffMs: [] });
  const listener = await mail.listen(() => Promise.reject(new Error("550")), {
    onError() {},
  });
  await eventually("a dead letter", async () => (await mail.status()).dead > 0);
  await listener.stop();
  await mail.enqueue("bob");
  await mail.schedule("daily", "report", { everyMs: 86_400_000 });
}

const queue = (action: string) => inOrders(`queue ${action}`);
const mailShows = (
  status: RegExp,
): Action[] => [[queue("status mail"), status]];
const MAIL = [ORDERS, addMail];

const QUEUES: Drill[] = [
  { line: "dkv queue list", before: MAIL, prints: /^mail /m },
  { line: queue("list mail --state dead"), before: MAIL, prints: /550/ },
  { line: queue("show mail ann"), before: MAIL, prints: /550/ },
  { line: queue("schedules mail"), before: MAIL, prints: /daily/ },
  { line: queue("status mail"), before: MAIL, prints: /1 dead/ },
  {
    line: queue("listeners mail"),
    before: [ORDERS, async (site) => {
      const kv = site.stack.use(await site.connect("orders"));
      site.stack.use(await kv.queue("mail").listen(() => {}));
    }],
    prints: /RUNNING/,
  },
  {
    line: queue("cancel mail --all --yes"),
    before: MAIL,
    again: /has no unfinished messages/,
    after: mailShows(/ 0 ready.* 1 dead/),
  },
  {
    line: queue("drop mail --all --yes"),
    before: MAIL,
    again: /has no dead letters/,
    after: mailShows(/ 1 ready.* 0 dead/),
  },
  {
    line: queue("retry mail --all"),
    before: MAIL,
    again: /has no dead letters/,
    after: mailShows(/ 2 ready.* 0 dead/),
  },
  {
    line: queue("promote mail later"),
    before: [ORDERS, async (site) => {
      await using kv = await site.connect("orders");
      await kv.queue("mail").enqueue("", { id: "later", delayMs: 86_400_000 });
    }],
    again: /has no delayed message/,
    after: mailShows(/ 1 ready, 0 delayed/),
  },
  {
    line: queue("unschedule mail daily"),
    before: MAIL,
    again: /no schedule/i,
    after: [[queue("run mail daily"), /no schedule/i]],
  },
  {
    line: queue("pause mail"),
    before: MAIL,
    after: mailShows(/paused/),
  },
  {
    line: queue("resume mail"),
    before: [...MAIL, queue("pause mail")],
    again: /isn't paused/,
    after: mailShows(/active/),
  },
  {
    line: queue("configure mail --rate 50/1s --time-limit 5m"),
    before: MAIL,
    fills: "node1",
    after: mailShows(/50\/1s/),
  },
];

export const DATA_DRILLS = [...KEYS, ...TENANT, ...INDEXES, ...QUEUES];
