/**
 * Shows whether an edit gets more expensive with the number of live views. Each view is the inbox
 * of one owner, and each edit changes a ticket that one view shows. The next edit waits until that
 * view has its new result. A second table has the writes of `live_scenes.ts`.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import { closedLoop } from "../../cli/load.ts";
import { type Client, unchecked } from "../../client/client.ts";
import { type RunningCheckout, startCheckout } from "./checkout.ts";
import { cpuUsPerCall } from "./cpu_per_call.ts";
import { Figures } from "./figures.ts";
import { openScene, prepareScenes } from "./live_scenes.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";

const FEW_VIEWS = 100;
const TICKETS_PER_VIEW = 20;
const TEXT = "The printer on the second floor jams. ".repeat(7);

interface Ticket {
  owner: number;
  text: string;
}

export const live: Benchmark = {
  usage:
    `The cost of an edit, with many live views and with few, equal sums, and sidebars
  --views N      the many views (1000)
  --edits N      edits in each round (1000)
  --rounds N     number of rounds (5)
  --against DIR  compare the sums and sidebars with another checkout`,
  async run(options, cleanup) {
    const many = options.number("views", 1000);
    const count = options.number("edits", 1000);
    const rounds = options.number("rounds", 5);
    const dir = options.text("against");
    const ours = await startCheckout(cleanup, { nodes: 1 });
    const other = dir && await startCheckout(cleanup, { nodes: 1, dir });
    const { cluster, connect } = ours;
    const { pid } = cluster.node("node1");
    const kv = await cleanup.own(() => connect());
    await fill(kv, Math.max(many, FEW_VIEWS));
    const turns = Object.entries({ many, few: FEW_VIEWS });
    const figures = new Figures();
    // Round 0 only warms up.
    for (let round = 0; round <= rounds; round++) {
      for (const [size, views] of turns.reverse()) {
        await using stack = new AsyncDisposableStack();
        const inboxes = await openInboxes(kv, { views, stack });
        const costsUs = await cpuUsPerCall(inboxes.edit, { pid, count });
        const runs = inboxes.reruns();
        assert(runs === count, `${count} edits have caused ${runs} runs`);
        for (const [side, us] of Object.entries(costsUs)) {
          if (round > 0) figures.add(side, size, us);
        }
      }
    }
    const checkouts = { dkv: ours, ...other && { other } };
    const scenes = await measureScenes(checkouts, rounds);
    await report.print({
      "CPU time in µs for an edit": figures.compare("many", "few"),
      "One write, with the runs that it causes": scenes
        .compare("dkv", ...other ? ["other"] : []),
    }, [
      `Many: ${many} views. Few: ${FEW_VIEWS}. An edit includes its put, and the one run that it causes, of ${TICKETS_PER_VIEW} records.`,
    ]);
  },
};

async function measureScenes(
  checkouts: Readonly<Record<string, RunningCheckout>>,
  rounds: number,
): Promise<Figures> {
  await using clients = new AsyncDisposableStack();
  const turns = [], figures = new Figures();
  for (const [store, { cluster, connect }] of Object.entries(checkouts)) {
    const kv = clients.use(await connect());
    turns.push({ store, cluster, kv, scenes: await prepareScenes(kv) });
  }
  for (let round = 0; round < rounds; round++) {
    for (const { store, cluster, kv, scenes } of turns.reverse()) {
      for (const [name, scene] of Object.entries(scenes)) {
        await using stack = new AsyncDisposableStack();
        const write = await openScene(kv, { scene, stack });
        await write(2); // The watches open meanwhile.
        const { pid } = cluster.node("node1"), count = scene.writes;
        const before = await requestsSoFar(cluster);
        const { node, client } = await cpuUsPerCall(write, { pid, count });
        const requests = await requestsSoFar(cluster) - before;
        figures.add(`${name}: requests`, store, requests / count);
        figures.add(`${name}: node, ms`, store, node / 1000);
        figures.add(`${name}: client, ms`, store, client / 1000);
      }
    }
  }
  return figures;
}

/** The confirmations of watches are messages on open streams, which don't count. */
async function requestsSoFar(
  cluster: RunningCheckout["cluster"],
): Promise<number> {
  const { text } = await cluster.page("node1", "/metrics");
  const lines = text.matchAll(/^dkv_operations_total.* (\d+)$/gm);
  return report.sum(Array.from(lines, ([, count]) => Number(count)));
}

function ticketsOf(kv: Client) {
  return kv.collection("ticket/", unchecked<Ticket>(), {
    indexes: { owner: {} },
  });
}

/** The ticket with the key `n` belongs to the owner `n % owners`. */
async function fill(kv: Client, owners: number): Promise<void> {
  const tickets = ticketsOf(kv);
  let filled = 0;
  await closedLoop(
    () => tickets.put(`${filled}`, { owner: filled++ % owners, text: TEXT }),
    { count: owners * TICKETS_PER_VIEW, inFlight: 64 },
  );
}

async function openInboxes(
  kv: Client,
  { views, stack }: { views: number; stack: AsyncDisposableStack },
) {
  const tickets = ticketsOf(kv);
  let runs = 0;
  const inboxes = Array.from(
    { length: views },
    (_, equals) =>
      stack.use(kv.live((tx) => {
        runs++;
        return tickets.in(tx).by("owner").page({ equals });
      })),
  );
  await Promise.all(inboxes.map((inbox) => inbox.next()));
  // Each view waits for its next result, so that a needless run would be counted.
  const results = inboxes.map((inbox) => inbox.next());
  return {
    async edit(count: number) {
      for (let done = 0; done < count; done++) {
        const owner = done % views;
        await tickets.put(`${owner}`, { owner, text: TEXT });
        await results[owner];
        results[owner] = inboxes[owner]!.next();
      }
    },
    reruns: () => runs - views,
  };
}
