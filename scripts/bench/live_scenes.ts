/**
 * What one write costs under the live views of an application: sums that are equal, and sidebars of
 * a chat, whose reads are mostly untouched by a message.
 *
 * @module
 */

import { closedLoop } from "../../cli/load.ts";
import type { Client, Tx } from "../../client/client.ts";

const TICKETS = 20_000;
const CHANNELS = 10;

/** Some views, and the writes under them. */
export interface Scene {
  readonly reads: readonly ((tx: Tx) => Promise<unknown>)[];
  /** How many writes a round makes. */
  readonly writes: number;
  /** Makes the nth write. `untilShown` waits for the next result of each view. */
  write(nth: number, untilShown: () => Promise<unknown>): Promise<unknown>;
  /** Call after the last write. Waits until the client has examined all writes. */
  finish?(): Promise<unknown>;
}

function times<Item>(length: number, make: (at: number) => Item): Item[] {
  return Array.from({ length }, (_, at) => make(at));
}

/** Stores the records of the scenes, and returns the scenes by their names. */
export async function prepareScenes(
  kv: Client,
): Promise<Record<string, Scene>> {
  const work = kv.collection("work/");
  const indexes = { to: { fields: ["user", "channel"] } } as const;
  const mentions = kv.collection("mention/", undefined, { indexes });
  let filled = 0;
  await closedLoop(
    () => work.put(`${filled}`, { status: filled % 3, minutes: filled++ }),
    { count: TICKETS, inFlight: 64 },
  );
  await mentions.ready();

  const sum = (tx: Tx) =>
    work.in(tx).totals({ of: "minutes", groupBy: "status" });
  const sums = (views: number): Scene => ({
    reads: times(views, () => sum),
    writes: 10,
    write: (nth, untilShown) =>
      work.put("7", { status: 1, minutes: -nth }).then(untilShown),
  });
  const unread = (tx: Tx, user: number) =>
    times(
      CHANNELS,
      (channel) => mentions.in(tx).by("to").count({ equals: [user, channel] }),
    );
  const sidebar = (user: number) => (tx: Tx) =>
    Promise.all([
      ...times(CHANNELS, (channel) => tx.get(`channel/${channel}`)),
      ...unread(tx, user),
    ]);
  const badge = (user: number) => (tx: Tx) =>
    Promise.all([tx.get(`user/${user}`), ...unread(tx, user)]);
  return {
    "1 sum": sums(1),
    "10 equal sums": sums(10),
    "50 sidebars": {
      reads: times(50, sidebar),
      writes: 10,
      write: (nth, untilShown) =>
        kv.put("channel/3", `${nth}`).then(untilShown),
    },
    "1,000 views, none shows it": {
      reads: times(1000, badge),
      writes: 200,
      write: (nth) => mentions.put("1", { user: -1, channel: nth }),
      // This view shares the watch of the other views, so its change arrives after theirs.
      async finish() {
        await using last = kv.live((tx) =>
          mentions.in(tx).by("to").count({ equals: -1 })
        );
        await last.next();
        await mentions.delete("1");
        await last.next();
      },
    },
  };
}

/** Opens the views of a scene. Returns a function that makes some writes, one after the other. */
export async function openScene(
  kv: Client,
  { scene, stack }: { scene: Scene; stack: AsyncDisposableStack },
): Promise<(count: number) => Promise<void>> {
  const views = scene.reads.map((read) => stack.use(kv.live(read)));
  const untilShown = () => Promise.all(views.map((view) => view.next()));
  await untilShown();
  return async (count) => {
    for (let done = 0; done < count; done++) {
      await scene.write(++written, untilShown);
    }
    await scene.finish?.();
  };
}

/** Numbers the writes, so that each of them changes its record. */
let written = 0;
