/**
 * A table of queues on the console's page Queues: all queues of a database, or some tenants' queues
 * of one declaration.
 *
 * @module
 */

import type { ComponentChildren } from "preact";
import { counted, formatCount } from "../base/encoding/text.ts";
import type { ListedQueue } from "../client/admin/queue_overview.ts";
import type { DatabaseInfo } from "../client/databases/databases.ts";
import { href } from "./location.ts";
import { pauseButton } from "./queue_actions.ts";
import { nameOf, spanText, stateBadge, STATES } from "./queue_text.ts";
import { capitalized } from "./units.ts";
import { ACTIONS_COLUMN, badge, grid, numberColumn, tags } from "./view.ts";

const { a, code, span, strong } = tags;

const HEADINGS = [
  "Name",
  "Messages",
  ...STATES.map((state) => numberColumn(capitalized(state))),
  numberColumn("Longest wait"),
  numberColumn("Listeners"),
  ACTIONS_COLUMN,
];

/** `none` is the text for an empty table. */
export function queueTable(
  queues: readonly ListedQueue[],
  { database, none }: { database: DatabaseInfo; none: string },
): ComponentChildren {
  return grid(HEADINGS, queues.map((status) => queueRow(database, status)), {
    none,
  });
}

function queueRow(
  database: DatabaseInfo,
  status: ListedQueue,
): ComponentChildren[] {
  const { queue, ageMs, listeners, tenants } = status;
  const counts = STATES.map((state) =>
    status[state] === 0 ? "0" : a({
      class: `tally ${state}`,
      href: href("queues", { queue, state }),
      "aria-label": counted(status[state], `${state} message`),
    }, formatCount(status[state]))
  );
  const name = a(
    { href: href("queues", { queue }) },
    code(null, nameOf(queue)),
  );
  return [
    [
      strong(null, name),
      " ",
      tenants ? [badge(counted(tenants, "tenant")), " "] : null,
      stateBadge(status),
    ],
    shareBar(status),
    ...counts,
    ageMs === 0 ? "–" : spanText(ageMs),
    formatCount(listeners),
    pauseButton({ database: database.name, queue }, status),
  ];
}

/** A bar that shows which share of the messages is in each state. */
function shareBar(status: ListedQueue): ComponentChildren {
  const parts = STATES.filter((state) => status[state] > 0).map((state) =>
    span({
      class: state,
      title: `${formatCount(status[state])} ${state}`,
      style: { flexGrow: status[state] },
    })
  );
  return span({ class: "shares", "aria-hidden": true }, parts);
}
