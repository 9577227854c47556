/**
 * The depth and age of the queues in the groups that a node leads. It reads only the key index.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import type { Labels, MetricsText } from "../base/metrics.ts";
import {
  denoKvQueuesPrefix,
  dueMsOf,
  QUEUE_STATES,
  QUEUES,
} from "../proto/formats/queue_format.ts";
import type { Group } from "./group/group.ts";
import type { Store } from "../store.ts";
import type { Key, KeyRange } from "../store/range.ts";

/** Clients choose the names of queues, so the number of series needs a limit. */
const QUEUES_MAX = 200;

export function writeQueueMetrics(
  text: MetricsText,
  replicas: Iterable<{ readonly group: Group; readonly database: string }>,
): void {
  const messages: { labels: Labels; value: number }[] = [];
  const ages: { labels: Labels; value: number }[] = [];
  for (const { group: { store, core, wallMs }, database } of replicas) {
    if (core.role !== "leader" || store.isRestoring) continue;
    for (const place of ["", denoKvQueuesPrefix(database)]) {
      for (
        const name of namesIn(store, place + QUEUES).take(
          QUEUES_MAX - ages.length,
        )
      ) {
        const folder = (state: string) =>
          rangeWith(`${place}${QUEUES}${name}/${state}/`);
        const labels = {
          database,
          queue: Buffer.from(name, "latin1").toString(),
        };
        for (const state of QUEUE_STATES) {
          messages.push({
            labels: { ...labels, state },
            value: store.count(folder(state), 0),
          });
        }
        const dueMs = ["ready", "delayed"].flatMap((state) =>
          firstKey(store, folder(state)) ?? []
        ).map(dueMsOf);
        ages.push({
          labels,
          value: Math.max(0, wallMs - Math.min(...dueMs)) / 1000,
        });
      }
    }
  }
  text.gauge("dkv_queue_messages", {
    help:
      "On the leader: the messages of a queue that are ready, delayed, running or dead.",
    samples: messages,
  });
  text.gauge("dkv_queue_age_seconds", {
    help:
      "On the leader: how long the oldest due message of a queue has waited for a listener.",
    samples: ages,
  });
}

/** The parts between a prefix and the next slash, each once. It ends at a key without such a part. */
function* namesIn(store: Store, prefix: Key): Generator<string> {
  const { end } = rangeWith(prefix);
  for (let start = prefix;;) {
    const [, name] =
      firstKey(store, { start, end })?.slice(prefix.length).match(
        /^([^/]{1,1024})\//,
      ) ?? [];
    if (name === undefined) return;
    yield name;
    start = rangeWith(`${prefix}${name}/`).end;
  }
}

function firstKey(store: Store, range: KeyRange): Key | undefined {
  const options = {
    revision: 0,
    limit: 1,
    keysOnly: true,
    reverse: false,
    bytesMax: Infinity,
  };
  return store.list(range, options).entries[0]?.key;
}

/** The prefix must not end in the highest byte. */
function rangeWith(prefix: Key): { start: Key; end: Key } {
  const next = String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1);
  return { start: prefix, end: prefix.slice(0, -1) + next };
}
