/**
 * The web console's page Queues. It lists the queues of a database, or shows the queue that the URL
 * names.
 *
 * The list covers all shards, marks the queues that are paused or have no listeners, and links to
 * the other databases that have messages. A queue for all tenants is one row, whose page has the
 * first dead letters (messages that have failed for good), and links to the tenants with dead
 * letters or long waits.
 *
 * @module
 */

import { type ComponentChildren, h } from "preact";
import { useState } from "preact/hooks";
import { formatCount } from "../base/encoding/text.ts";
import { isDeclaration } from "../proto/formats/tenant.ts";
import type { Bytes } from "./api.ts";
import { keyField } from "./display.ts";
import { href } from "./location.ts";
import { queuesIn } from "./queue_actions.ts";
import { queueCharts } from "./queue_charts.ts";
import { samplesOf } from "./queue_samples.ts";
import { queueTable } from "./queue_table.ts";
import { DeclarationView, QueueView } from "./queue_view.ts";
import {
  card,
  note,
  type PageProps,
  quietButton,
  tags,
  useLoad,
  when,
} from "./view.ts";

const { a, p } = tags;

/** How many queues the list shows at first, and how many more each "Show more" adds. */
const PAGE_QUEUES = 50;
/** The pause between two polls. With many shards, it is `SHARD_PAUSE_MS` for each shard instead. */
const PAUSE_MS_MIN = 2000;
const SHARD_PAUSE_MS = 50;

export function Queues(props: PageProps): ComponentChildren {
  const { database, parameters } = props;
  const { queue, prefix = "" } = parameters;
  if (queue === undefined) {
    return h(QueueList, { ...props, prefix, key: prefix });
  }
  const place = { database: database.name, queue };
  if (isDeclaration(queue)) {
    return h(DeclarationView, { place, database, parameters, key: queue });
  }
  return h(QueueView, { place, parameters, key: queue });
}

/** The queues below a prefix in all shards, with charts of their sum. */
function QueueList(props: PageProps & { prefix: Bytes }): ComponentChildren {
  const { database, prefix } = props;
  const [shownMax, setShownMax] = useState(PAGE_QUEUES);
  const samples = samplesOf("prefix", database.name, prefix);
  const load = async (signal: AbortSignal) => {
    const overview = await queuesIn(database.name);
    const { queues, isComplete } = await overview.list(prefix, { signal });
    const nowMs = Date.now();
    samples.add(queues, nowMs);
    // The charts of a single queue then already have a past when the user opens that queue.
    for (const status of queues.slice(0, PAGE_QUEUES)) {
      samplesOf("queue", database.name, status.queue).add([status], nowMs);
    }
    return { queues, isComplete };
  };
  const everyMs = Math.max(
    PAUSE_MS_MIN,
    SHARD_PAUSE_MS * database.shards.length,
  );
  const loaded = useLoad(load, [], { everyMs });
  const list = when(loaded, ({ queues, isComplete }) => [
    queueTable(queues.slice(0, shownMax), {
      database,
      none:
        "No queue is in use here. A queue appears when a program adds a message or listens to it.",
    }),
    queues.length > shownMax &&
    quietButton("Show more", () => setShownMax(shownMax + PAGE_QUEUES)),
    !isComplete &&
    note(
      "There are more queues than this list can show. Enter a longer prefix to see the others.",
    ),
  ]);
  const field = keyField("Prefix", "prefix", { hint: "queue:m or ann/" });
  return [
    card(`In ${database.name}`, field, list, otherDatabases(props)),
    Boolean(loaded.data?.queues.length) && queueCharts(samples),
  ];
}

/** Links to the other databases that have messages, so that nobody overlooks a backlog there. */
function otherDatabases({ database, databases }: PageProps): ComponentChildren {
  const links = databases
    .filter(({ name, messages }) => messages > 0 && name !== database.name)
    .map(({ name, messages }, at) => [
      at > 0 && ", ",
      a({ href: href("queues", { database: name }) }, name),
      ` (${formatCount(messages)})`,
    ]);
  return links.length > 0 &&
    p({ class: "note" }, "Messages in other databases: ", links);
}
