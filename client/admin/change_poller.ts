/**
 * Polls the changes of a range, for the console. Each poll opens a watch in each shard, and ends it
 * as soon as a majority has confirmed that the watch is up to date. A watch that stayed open would
 * hold one of a browser's few connections, and would just look quiet without a majority.
 *
 * @module
 */

import type * as api from "../../proto/generated/kvstore_client.ts";
import { KEY_VALUE_WATCH_KEYS } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../calls/arguments.ts";
import { type KeyReader, requestsOf } from "../key_reader.ts";
import type { Keys } from "../calls/keys.ts";
import type { Requests } from "../keys/requests.ts";
import { replacedHistory } from "../keys/watch_token.ts";
import type { Change } from "../calls/result.ts";
import { ShardWalk } from "../databases/shard_walk.ts";
import { callOf } from "../transport/endpoint.ts";
import { errorOf } from "../transport/messages.ts";
import { isOutage } from "../transport/retry.ts";
import { openStream } from "./response_stream.ts";

/**
 * The most bytes of changes that one poll reads from one shard. If there are more, it skips ahead
 * to the present, because reading them all would slow down the node.
 */
const POLL_BYTES_MAX = 64 * 1024;
/** The bytes that each change counts toward `POLL_BYTES_MAX`, in addition to its value. */
const CHANGE_BYTES = 200;

/** Where the next watch of a shard begins. */
interface Cursor {
  fromRevision: number;
  skipEvents: number;
}

const PRESENT: Readonly<Cursor> = { fromRevision: 0, skipEvents: 0 };
const ALL_CHANGES = {
  watchId: 1,
  andConfirm: true,
  withPrevious: false,
  noPuts: false,
  noDeletes: false,
};

/** @internal */
export class ChangePoller {
  /** True once some changes may have been left out. */
  hasSkipped = false;
  readonly #requests: Requests;
  readonly #range: api.Range;
  readonly #walk: ShardWalk<Cursor>;

  /** The changes begin with the first poll. */
  constructor(client: KeyReader, keys: Keys) {
    this.#requests = requestsOf(client);
    const range = this.#range = this.#requests.prefix.range(keys);
    this.#walk = ShardWalk.over(this.#requests, { range, progress: PRESENT });
  }

  /** How many shards a poll asks. */
  get shards(): number {
    return this.#walk.progress.length;
  }

  /** Passes on the changes since the last poll. A shard that fails doesn't end the others. */
  poll(
    onChanges: (changes: Change[]) => void,
    options: CallOptions,
  ): Promise<void> {
    return this.#walk.atOnce(
      options,
      ({ shard, progress: cursor }) =>
        shard.endpoints.retry(async (endpoint, limits) => {
          const request = { ...ALL_CHANGES, ...cursor, range: this.#range };
          const call = callOf(KEY_VALUE_WATCH_KEYS, request);
          const responses = await openStream(endpoint, { ...call, ...limits });
          await this.#catchUp(responses, { cursor, onChanges });
        }, options),
    );
  }

  async #catchUp(
    responses: AsyncIterable<api.WatchResponse>,
    { cursor, onChanges }: {
      cursor: Cursor;
      onChanges: (changes: Change[]) => void;
    },
  ): Promise<void> {
    const { prefix, shards } = this.#requests;
    let bytes = 0;
    for await (const { header, response } of responses) {
      if (response?.type === "confirmed") return;
      if (response?.type === "cancelled") {
        const error = errorOf(response.error!);
        // An outage or a split keeps the cursor. After any other error, such as a compaction, the
        // next poll begins at the present.
        if (!isOutage(error) && !shards.isSplit(error)) this.#skip(cursor);
        throw error;
      }
      if (response?.type === "created") {
        if (header.revision < lastSeenRevision(cursor)) {
          // The disks were rolled back. The watch would show nothing until the store caught up.
          this.#skip(cursor);
          throw replacedHistory();
        }
        cursor.fromRevision = response.fromRevision;
      }
      if (response?.type !== "events") continue;
      const { events, throughRevision } = response;
      // The changes of a large revision come in several responses. Count the changes received so
      // far, so that the next watch can skip them.
      cursor.skipEvents = throughRevision < cursor.fromRevision
        ? cursor.skipEvents + events.length
        : 0;
      cursor.fromRevision = Math.max(cursor.fromRevision, throughRevision + 1);
      onChanges(events.map((event) => prefix.change(event)));
      for (const { entry } of events) {
        bytes += CHANGE_BYTES + entry.value.length;
      }
      if (bytes > POLL_BYTES_MAX) return this.#skip(cursor);
    }
  }

  #skip(cursor: Cursor): void {
    this.hasSkipped ||= cursor.fromRevision > 0;
    Object.assign(cursor, PRESENT);
  }
}

/** The highest revision that the store must have had for a cursor to get where it is. */
function lastSeenRevision({ fromRevision, skipEvents }: Cursor): number {
  return skipEvents > 0 ? fromRevision : fromRevision - 1;
}
