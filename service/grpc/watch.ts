/**
 * Serves the `Watch` stream, on which a client can have any number of watches.
 *
 * @module
 */

import { type DuplexStream, InvalidRequest, toStatus } from "../server/call.ts";
import {
  type Context,
  fromError,
  limitInFlight,
  ResponseWriter,
} from "../server/handler.ts";
import {
  toInteger,
  toTarget,
  type WireInteger,
  type WireTarget,
} from "./convert.ts";
import { DkvError } from "../../base/errors.ts";
import type { WatchEvent } from "../../store.ts";
import type { Caller } from "../../store/caller.ts";
import type { Watch } from "../../store/watch.ts";
import { DEFAULT } from "../../store/catalogue.ts";

interface WireCreateWatch extends WireTarget {
  watchId: WireInteger;
  fromRevision: WireInteger;
  withPrevious: boolean;
  noPuts: boolean;
  noDeletes: boolean;
}

interface WireWatchRequest {
  create?: WireCreateWatch | null;
  cancel?: { watchId: WireInteger } | null;
}

/** Serves one stream. */
export function serveWatch(
  call: DuplexStream,
  options: { context: Context; caller: Caller },
): void {
  const stream = new WatchStream(call, options);
  call.on("data", (request: WireWatchRequest | InvalidRequest) => {
    if (request instanceof InvalidRequest) return stream.fail(request.error);
    if (request.create) stream.create(request.create);
    else if (request.cancel) stream.cancel(String(request.cancel.watchId));
    else {
      const text = "The watch request is empty: expected create or cancel";
      stream.fail(new DkvError("MALFORMED", text));
    }
  });
  call.on("end", () => {
    stream.stop();
    call.end();
  });
  call.on("cancelled", () => stream.stop());
  call.on("error", () => stream.stop());
}

/** The watches of one stream, by the ids that the client has chosen. */
class WatchStream {
  readonly #call: DuplexStream;
  readonly #context: Context;
  readonly #writer: ResponseWriter;
  readonly #watches = new Map<string, Watch>();
  readonly #caller: Caller;
  readonly #begin: () => () => void;

  constructor(
    call: DuplexStream,
    { context, caller }: { context: Context; caller: Caller },
  ) {
    this.#call = call;
    this.#begin = limitInFlight(call);
    this.#caller = caller;
    this.#context = context;
    this.#writer = new ResponseWriter(
      call,
      () => context.service.resumeWatches(),
      context.service.reads.resources.unsentBytes,
    );
  }

  create(wire: WireCreateWatch): void {
    const watchId = String(wire.watchId);
    const error = this.#createError(watchId);
    if (error !== null) {
      return this.#sendCancelled(watchId, { error: fromError(error) });
    }
    // Reserves the id, because the client may cancel the watch before it is open.
    const opening = { fromRevision: 0, stop: () => {}, progress: () => null };
    this.#watches.set(watchId, opening);
    const isOpening = () => this.#watches.get(watchId) === opening;
    this.#open(wire, isOpening).catch((error) => {
      if (!isOpening()) return;
      this.#watches.delete(watchId);
      const { toError } = this.#context;
      this.#sendCancelled(watchId, { error: fromError(toError(error)) });
    }).finally(this.#begin());
  }

  /** Opens a watch once this node has applied all writes acknowledged before the request. */
  async #open(wire: WireCreateWatch, isOpening: () => boolean): Promise<void> {
    const { service } = this.#context;
    const watchId = String(wire.watchId);
    const range = toTarget(wire);
    const fromRevision = toInteger(wire.fromRevision, "from_revision");
    const caller = this.#caller;
    const options = { caller, range, fromRevision, timeoutMs: null };
    await service.watchable(options);
    if (!isOpening()) return;
    const progressed = (throughRevision: number) =>
      this.#write(watchId, { events: [], throughRevision });
    const watch = service.watch({
      caller,
      range,
      fromRevision,
      withPrevious: wire.withPrevious,
      noPuts: wire.noPuts,
      noDeletes: wire.noDeletes,
      hasRoom: () => this.#writer.hasRoom,
      deliver: (events, through) => this.#deliver(watchId, { events, through }),
      progressed,
      checkpoint: progressed,
      cancel: (error, compactRevision) => {
        this.#watches.delete(watchId);
        this.#sendCancelled(watchId, {
          error: fromError(error),
          compactRevision,
        });
      },
    });
    this.#watches.set(watchId, watch);
    const clusterId = historyIdOf(this.#context);
    const created = { fromRevision: watch.fromRevision, clusterId };
    this.#write(watchId, { created });
  }

  cancel(watchId: string): void {
    const watch = this.#watches.get(watchId);
    if (watch === undefined) return; // Already ended; a response with the reason has been sent.
    watch.stop();
    this.#watches.delete(watchId);
    this.#sendCancelled(watchId, {});
  }

  /** Ends all watches, because the stream has ended. */
  stop(): void {
    for (const watch of this.#watches.values()) watch.stop();
    this.#watches.clear();
  }

  /** Ends the stream, for an error that cannot be attributed to one of its watches. */
  fail(error: DkvError): void {
    this.stop();
    this.#call.emit("error", toStatus(error));
  }

  #createError(watchId: string): DkvError | null {
    if (this.#watches.has(watchId)) {
      return new DkvError(
        "MALFORMED",
        `The watch id ${watchId} is in use on this stream`,
      );
    }
    return null;
  }

  #deliver(
    watchId: string,
    { events, through }: { events: readonly WatchEvent[]; through: number },
  ): boolean {
    if (!this.#writer.hasRoom) return false;
    this.#write(watchId, { events, throughRevision: through });
    return true;
  }

  #sendCancelled(watchId: string, cancelled: Record<string, unknown>): void {
    this.#write(watchId, { cancelled });
  }

  #write(watchId: string, response: Record<string, unknown>): void {
    this.#writer.write({
      header: this.#context.header(),
      watchId,
      ...response,
    });
  }
}

/** Ids of groups are never reused, so a database that is created again gets another one. */
function historyIdOf({ service, router }: Context): string {
  const { group, clusterId } = service.replica;
  if (group === DEFAULT) return clusterId;
  // A new group doesn't know the id of the cluster yet.
  return router.serviceOf(DEFAULT).replica.clusterId + group;
}
