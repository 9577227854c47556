/**
 * The watch stream of one sequence: opens and cancels watches one after the other, and collects the
 * events of each. When events arrive, and in how many messages, may differ between servers, so only
 * the sequence of events of each watch is compared.
 *
 * @module
 */

import type { DuplexStream, EtcdClient, Message, Outcome } from "./client.ts";
import type { GatewayClient } from "./gateway_client.ts";
import { covers, KEYS } from "./steps.ts";

/** How long to wait for a message. */
const RESPONSE_MS_MAX = 5000;
/** etcd drops a progress request while a watch catches up, which it does every 100 ms. */
const PROGRESS_RETRY_MS = 150;

/** One watch. */
export interface Watch {
  readonly id: string;
  readonly events: Message[];
  readonly key: string;
  readonly rangeEnd: string;
  readonly filters: readonly string[];
  /** The first revision to deliver; 0 means from now on. */
  readonly start: number;
  /** True if it has a request of its own, through the gateway. */
  readonly isJson: boolean;
  isOpen: boolean;
  /** The revision of the newest event. */
  revision: number;
}

/** The watches of a sequence on one server. */
export class Watches {
  readonly all: Watch[] = [];
  /** Errors of the server that are certain without comparing it with another one. */
  readonly problems: string[] = [];
  readonly #client: EtcdClient;
  readonly #gateway: GatewayClient;
  readonly #cancelJson: (() => void)[] = [];
  /** Open watches by id. The id of a canceled watch may be used again. */
  readonly #open = new Map<string, Watch>();
  /** Ids of watches that a compaction has ended. */
  readonly #ended = new Set<string>();
  #stream: DuplexStream | null = null;
  #end: Outcome | "ended" | null = null;
  /** Messages without events: created and canceled. */
  #control: Message[] = [];
  #waiter: (() => void) | null = null;
  /** The watch that waits for its id. Its events may arrive together with that. */
  #creating: Omit<Watch, "id"> | null = null;
  #progress: Message | null = null;
  /** The progress requests that the server may still answer. */
  #progressRequests = 0;

  constructor(client: EtcdClient, gateway: GatewayClient) {
    this.#gateway = gateway;
    this.#client = client;
  }

  /** Open watches that receive puts, or deletes, of at least one key. */
  receiving(type: "PUT" | "DELETE"): Watch[] {
    return this.all.filter(({ isOpen, filters, key, rangeEnd }) =>
      isOpen && !filters.includes(`NO${type}`) &&
      KEYS.some((wanted) => covers(key, rangeEnd, wanted))
    );
  }

  isOpen(id: string): boolean {
    return this.#open.has(id);
  }

  /**
   * Opens a watch and returns the response. If a compaction ends the watch at once, the result also
   * has the cancellation.
   */
  async create(
    request: object,
    { compacted, ...options }:
      & Pick<Watch, "key" | "rangeEnd" | "filters" | "start" | "isJson">
      & { compacted: number },
  ): Promise<unknown> {
    const { start, isJson } = options;
    const key = options.key || "\0";
    this.#creating = { ...options, key, events: [], isOpen: true, revision: 0 };
    if (isJson) this.#post({ create_request: request });
    else this.#send({ create_request: request });
    const created = await this.#nextControl("created");
    if (!("response" in created)) return created;
    if (created.response["created"] !== true || created.response["canceled"]) {
      return created;
    }
    const watch = this.all.at(-1)!;
    if (start === 0 || start >= compacted) return created;
    // The revision is compacted, so the server also cancels the watch, in a second message.
    const canceled = await this.#nextControl("canceled");
    this.#close(watch);
    if (!isJson) this.#ended.add(watch.id);
    return { created, canceled };
  }

  /** Cancels a watch. The server does not respond if there is no such watch. */
  async cancel(id: string): Promise<unknown> {
    this.#send({ cancel_request: { watch_id: id } });
    const watch = this.#open.get(id);
    if (watch === undefined && !this.#ended.delete(id)) return null;
    const canceled = await this.#nextControl("canceled");
    if (watch !== undefined) this.#close(watch);
    return canceled;
  }

  /** Requests progress while the store is at this revision. */
  async progress(revision: number): Promise<unknown> {
    // A known difference: see `compare.ts`.
    if (this.#ended.size > 0) return null;
    const watches = [...this.#open.values()].filter(({ isJson }) => !isJson);
    if (watches.length === 0 || watches.some(({ start }) => start > revision)) {
      // No response is due. The refusal of a watch shows that the server has handled the request.
      this.#send({ progress_request: {} });
      this.#send({ create_request: { start_revision: -1 } });
      return await this.#nextControl("refused");
    }
    this.#progress = null;
    const hasArrived = () =>
      Number((this.#progress?.["header"] as Message)?.["revision"]) >= revision;
    for (let ms = 0; ms < RESPONSE_MS_MAX; ms += PROGRESS_RETRY_MS) {
      this.#progressRequests++;
      this.#send({ progress_request: {} });
      if (await this.#until(hasArrived, PROGRESS_RETRY_MS)) break;
    }
    return this.#progress && { response: this.#progress };
  }

  /** Waits until watches have delivered a revision. */
  async delivered(watches: readonly Watch[], revision: number): Promise<void> {
    const late = () =>
      watches.filter((watch) =>
        watch.isOpen && watch.start <= revision && watch.revision < revision
      );
    if (await this.#until(() => late().length === 0)) return;
    for (const { id, revision: reached } of late()) {
      this.problems.push(
        `watch ${id} is at revision ${reached} and did not deliver ${revision}`,
      );
    }
  }

  /** Ends the stream. Messages that no request explains are reported as problems. */
  end(): void {
    for (const response of this.#control) {
      this.problems.push(`unexpected: ${JSON.stringify(response)}`);
    }
    this.#stream?.cancel();
    for (const cancel of this.#cancelJson) cancel();
  }

  /** Each request to the gateway is a stream with ids of its own, so they get a prefix. */
  #post(request: object): void {
    const prefix = `json${this.#cancelJson.length}/`;
    this.#cancelJson.push(this.#gateway.listen("Watch.Watch", request, {
      onMessage: (response) =>
        this.#onMessage({
          ...response,
          watch_id: prefix + response["watch_id"],
        }),
      onEnd: (outcome) => this.#onEnd(outcome),
    }));
  }

  #onEnd(outcome: Outcome | null): void {
    this.#end = outcome ?? "ended";
    this.#waiter?.();
  }

  #send(request: object): void {
    this.#stream ??= this.#client.duplex("Watch.Watch", {
      onMessage: (response) => this.#onMessage(response),
      onEnd: (outcome) => this.#onEnd(outcome),
    });
    this.#stream.send(request);
  }

  #onMessage(response: Message): void {
    const events = response["events"] as Message[];
    const { created, canceled, watch_id: id } = response;
    if (created && !canceled && this.#creating !== null) {
      const watch = { ...this.#creating, id: String(id) };
      this.#creating = null;
      this.all.push(watch);
      this.#open.set(watch.id, watch);
    }
    if (events.length > 0) this.#onEvents(response, events);
    else if (created || canceled) this.#control.push(response);
    else if (id !== "-1") return; // Servers choose when to send `progress_notify`.
    else if (this.#progressRequests-- > 0) this.#progress = response;
    else this.problems.push(`unexpected: ${JSON.stringify(response)}`);
    this.#waiter?.();
  }

  #onEvents(response: Message, events: readonly Message[]): void {
    const id = String(response["watch_id"]);
    const watch = this.#open.get(id);
    if (watch === undefined) {
      this.problems.push(`events of watch ${id}, which is not open`);
      return;
    }
    if (response["created"] || response["canceled"]) {
      this.problems.push(
        `events in a control message: ${JSON.stringify(response)}`,
      );
    }
    const header = response["header"] as { revision: string };
    for (const event of events) {
      watch.events.push(event);
      const { mod_revision } = event["kv"] as { mod_revision: string };
      const revision = Number(mod_revision);
      if (revision < watch.revision) {
        this.problems.push(`watch ${id}: ${revision} after ${watch.revision}`);
      }
      if (Number(header.revision) < revision) {
        this.problems.push(
          `watch ${id}: header at ${header.revision}, event at ${revision}`,
        );
      }
      if (!response["fragment"]) watch.revision = revision;
    }
  }

  #close(watch: Watch): void {
    watch.isOpen = false;
    if (this.#open.get(watch.id) === watch) this.#open.delete(watch.id);
  }

  /** Resolves with the next message without events. */
  async #nextControl(what: string): Promise<Outcome> {
    await this.#until(() => this.#control.length > 0 || this.#end !== null);
    const response = this.#control.shift();
    if (response !== undefined) return { response };
    if (this.#end !== null && this.#end !== "ended") return this.#end;
    this.problems.push(
      this.#end === null
        ? `no response (${what}) within ${RESPONSE_MS_MAX} ms`
        : `the watch stream ended before ${what}`,
    );
    return { error: { code: "NONE", message: "no response" } };
  }

  async #until(isTrue: () => boolean, ms = RESPONSE_MS_MAX): Promise<boolean> {
    const endMs = performance.now() + ms;
    while (!isTrue()) {
      const leftMs = endMs - performance.now();
      if (leftMs <= 0 || this.#end !== null) return isTrue();
      const message = Promise.withResolvers<void>();
      const timer = setTimeout(message.resolve, leftMs);
      this.#waiter = message.resolve;
      await message.promise;
      clearTimeout(timer);
      this.#waiter = null;
    }
    return true;
  }
}
