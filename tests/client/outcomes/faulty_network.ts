/**
 * Loses, repeats or refuses one chosen request of the client library. It sits between the client
 * and its real channels, so it works alike for both transports, and needs no proxy.
 *
 * @module
 */

import { encode, Reader } from "../../../base/encoding/protobuf.ts";
import { DkvError, type ErrorCode } from "../../../base/errors.ts";
import type {
  CallHandlers,
  ClientCall,
} from "../../../client/transport/channel.ts";
import { FetchChannel } from "../../../client/transport/fetch_channel.ts";
import { SocketChannel } from "../../../client/transport/socket_channel.ts";
import {
  readPipelineRequest,
  writePipelineResponse,
} from "../../../proto/generated/kvstore.ts";

export interface Fault {
  /** The node gets a copy of the request first, whose response is lost. */
  readonly copies?: true;
  /** The connection breaks before the request itself reaches the node. */
  readonly breaks?: true;
  /** From now on, requests are refused with this code, without reaching the store. */
  readonly refuses?: ErrorCode;
}

const REFUSAL = "Refused by the test";
/** Calls that the client makes in the background, and that no method fails with. */
const BACKGROUND = /\/(Status|Watch\w*)$/;

export class FaultyNetwork implements Disposable {
  readonly #undo = new DisposableStack();
  #plan: { at: number; fault: Fault; paths: string[] } | null = null;

  constructor() {
    const intercept = this.#intercept.bind(this);
    for (const { prototype } of [FetchChannel, SocketChannel]) {
      const { call } = prototype;
      this.#undo.defer(() => prototype.call = call);
      prototype.call = function (method, handlers, settings) {
        const open = (own: CallHandlers) =>
          call.call(this, method, own, settings);
        return BACKGROUND.test(method.path)
          ? open(handlers)
          : intercept(method.path, { open, handlers });
      };
    }
  }

  /** Runs a call whose request number `at` gets the fault. Returns the paths of its requests. */
  async run(
    call: () => Promise<unknown>,
    { at, fault }: { at: number; fault: Fault },
  ) {
    const { paths } = this.#plan = { at, fault, paths: [] as string[] };
    const [outcome] = await Promise.allSettled([call()]);
    this.#plan = null;
    return { outcome, paths };
  }

  [Symbol.dispose](): void {
    this.#undo.dispose();
  }

  #nextFault(path: string): Fault {
    if (this.#plan === null) return {};
    const { at, fault, paths } = this.#plan;
    // Polls count as one request, because their number differs from run to run.
    const isPoll = path.includes("/List") && path === paths.at(-1);
    if (!isPoll && paths.push(path) === at + 1) return fault;
    return paths.length > at && fault.refuses ? { refuses: fault.refuses } : {};
  }

  #intercept(
    path: string,
    { open, handlers }: {
      open: (handlers: CallHandlers) => ClientCall;
      handlers: CallHandlers;
    },
  ): ClientCall {
    const call = open(handlers);
    const pass = async (message: Uint8Array, fault: Fault) => {
      if (fault.copies) {
        const answered = Promise.withResolvers<unknown>();
        const copy = open({
          onMessage: answered.resolve,
          onEnd: answered.resolve,
        });
        copy.send(message);
        copy.end();
        await answered.promise;
        copy.cancel();
      }
      if (fault.breaks) {
        call.fail(new DkvError("UNREACHABLE", "Broken by the test"));
      } else if (!fault.refuses) call.send(message);
      else if (path.endsWith("/Pipeline")) {
        handlers.onMessage(refusalOfAll(message, fault.refuses));
      } else call.fail(new DkvError(fault.refuses, REFUSAL));
    };
    let passed = Promise.resolve();
    const send = (message: Uint8Array) => {
      const fault = this.#nextFault(path);
      passed = passed.then(() => pass(message, fault));
    };
    const faulty: Partial<ClientCall> = {
      send,
      queue: (write) => send(encode(write, null)),
      end: () => void passed.then(() => call.end()),
    };
    return new Proxy(call, {
      get(_, name: keyof ClientCall) {
        const member = faulty[name] ?? call[name];
        return typeof member === "function" ? member.bind(call) : member;
      },
    });
  }
}

/** The response that refuses each operation in a message of the pipeline. */
function refusalOfAll(message: Uint8Array, code: ErrorCode): Uint8Array {
  const { operations } = readPipelineRequest(
    new Reader(message, "The request"),
  );
  const result = { type: "error", code, message: REFUSAL } as const;
  return encode(writePipelineResponse, {
    results: operations.map(({ id }) => ({ id, result })),
  });
}
