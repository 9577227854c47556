/**
 * A service whose handlers do what the requests ask for, on the server of dkv or that of grpc-js.
 *
 *     await using server = await startTestServer("dkv");
 *
 * grpc-js reads the environment when it is imported, so this module imports it dynamically.
 *
 * @module
 */

import type * as Grpc from "@grpc/grpc-js";
import type { Buffer } from "node:buffer";

export type ServerKind = "dkv" | "grpc-js";

/** The message of all requests and responses. */
export interface Note {
  readonly text: string;
  readonly data: Buffer;
  readonly count: number;
}

export interface TestServer extends AsyncDisposable {
  /** `host:port`. */
  readonly address: string;
  readonly definition: Grpc.ServiceDefinition;
  /** What the handlers have reported. */
  readonly events: string[];
  /** Closes the connections when their calls have ended. */
  stop(): Promise<void>;
}

type Call = Grpc.ServerDuplexStream<Note, Partial<Note>> & {
  readonly request: Note;
};
type Respond = Grpc.sendUnaryData<Partial<Note>>;

const MESSAGE_BYTES_MAX = 16 * 1024 * 1024;
const STOP_MS_MAX = 10_000;
const SLOW_MS = 200;
const FLOOD_BYTES = 64 * 1024;
const FLOOD_NOTES = 200;
/** The metadata that handlers return. */
const RETURNED = ["x-text", "x-some-bin", "x-more-bin"];

const SERVICE = {
  nested: {
    test: {
      nested: {
        Note: {
          fields: {
            text: { type: "string", id: 1 },
            data: { type: "bytes", id: 2 },
            count: { type: "int32", id: 3 },
          },
        },
        Test: {
          methods: {
            Unary: method(),
            Collect: method("requestStream"),
            Spread: method("responseStream"),
            Chat: method("requestStream", "responseStream"),
          },
        },
      },
    },
  },
};

function method(...streams: readonly string[]): object {
  return {
    requestType: "Note",
    responseType: "Note",
    ...Object.fromEntries(streams.map((stream) => [stream, true])),
  };
}

/** The handlers of the service. The text of a request says what to do with it. */
class Handlers {
  readonly #grpc: typeof Grpc;
  readonly #events: string[];

  constructor(grpc: typeof Grpc, events: string[]) {
    this.#grpc = grpc;
    this.#events = events;
  }

  get methods(): Grpc.UntypedServiceImplementation {
    const handlers = {
      Unary: (call: Call, respond: Respond) =>
        this.#handle(call, call.request, {
          fail: (error) => respond(error),
          done: (trailer) => respond(null, this.#answer(call), trailer),
        }),
      Collect: (call: Call, respond: Respond) => {
        const texts: string[] = [];
        this.#each(call, {
          note: ({ text }) => void texts.push(text),
          fail: (error) => respond(error),
          done: (trailer) =>
            respond(null, { text: texts.join(), count: texts.length }, trailer),
        });
      },
      Spread: (call: Call) =>
        this.#handle(call, call.request, {
          fail: (error) => call.emit("error", error),
          done: (trailer) => this.#spread(call, trailer),
        }),
      Chat: (call: Call) =>
        this.#each(call, {
          note: (note) => void call.write(note),
          fail: (error) => call.emit("error", error),
          done: (trailer) => call.end(trailer),
        }),
    };
    return handlers as unknown as Grpc.UntypedServiceImplementation;
  }

  /** Handles the first request like that of other calls, and then ends the call with the stream. */
  #each(
    call: Call,
    { note, fail, done }: {
      note: (note: Note) => void;
      fail: (error: Partial<Grpc.StatusObject>) => void;
      done: (trailer?: Grpc.Metadata) => void;
    },
  ): void {
    let trailer: Grpc.Metadata | undefined;
    let isOver = false;
    let hasFirst = false;
    call.on("data", (received: Note) => {
      if (hasFirst) return note(received);
      hasFirst = true;
      isOver = true;
      this.#handle(call, received, {
        fail,
        done: (metadata) => {
          isOver = false;
          trailer = metadata;
          note(received);
        },
      });
    });
    call.on("end", () => {
      if (!isOver) done(trailer);
    });
  }

  #handle(call: Call, { text }: Note, { fail, done }: {
    fail: (error: Partial<Grpc.StatusObject>) => void;
    done: (trailer?: Grpc.Metadata) => void;
  }): void {
    const [first = ""] = text.split(" ", 1);
    const trailer = first === "metadata" ? this.#metadata(call) : undefined;
    if (text === "throw") throw new Error("thrown by the handler");
    if (text === "ENOENT") {
      return fail(Object.assign(new Error("no file"), { code: text }) as never);
    }
    if (text === "slow") return void setTimeout(done, SLOW_MS);
    if (text === "wait") {
      call.on(
        "cancelled",
        () => this.#events.push(`cancelled ${call.cancelled}`),
      );
      this.#events.push("waiting");
      return;
    }
    if (first !== "fail" && !text.endsWith(" fail")) return done(trailer);
    const details = first === "fail" ? text.slice(5) : text;
    const code = this.#grpc.status.FAILED_PRECONDITION;
    fail({ code, details, ...(trailer && { metadata: trailer }) });
  }

  #answer(call: Call): Partial<Note> {
    const { request } = call;
    if (request.text === "peer") return { text: call.getPeer() };
    if (request.text !== "deadline") return request;
    return { count: Number(call.getDeadline()) - Date.now() };
  }

  /** Sends the client's metadata back, and returns the trailer. */
  #metadata(call: Call): Grpc.Metadata {
    const names = Object.keys(call.metadata.getMap()).sort();
    this.#events.push(names.join());
    const headers = new this.#grpc.Metadata();
    const trailer = new this.#grpc.Metadata();
    for (const name of RETURNED) {
      for (const value of call.metadata.get(name)) headers.add(name, value);
    }
    for (const value of call.metadata.get("x-some-bin")) {
      trailer.add("x-trailer-bin", value);
    }
    call.sendMetadata(headers);
    return trailer;
  }

  #spread(call: Call, trailer: Grpc.Metadata | undefined): void {
    const { text, count } = call.request;
    if (text === "flood") return this.#flood(call, 0);
    for (let i = 0; i < count; i++) call.write({ text, count: i });
    if (text !== "break") return void call.end(trailer);
    const code = this.#grpc.status.ABORTED;
    call.emit("error", { code, details: "broken off" });
  }

  /** Sends large responses at the pace of the client. */
  #flood(call: Call, from: number): void {
    const data = new Uint8Array(FLOOD_BYTES) as Buffer;
    for (let count = from; count < FLOOD_NOTES; count++) {
      if (call.write({ data, count })) continue;
      if (!this.#events.includes("behind")) this.#events.push("behind");
      call.once("drain", () => {
        if (!this.#events.includes("drain")) this.#events.push("drain");
        this.#flood(call, count + 1);
      });
      return;
    }
    call.end();
  }
}

export async function startTestServer(kind: ServerKind): Promise<TestServer> {
  const grpc = await import("@grpc/grpc-js");
  const { fromJSON } = await import("@grpc/proto-loader");
  // The type of protobufjs requires methods in namespaces, too.
  const definition = fromJSON(SERVICE as never, { defaults: true })[
    "test.Test"
  ] as Grpc.ServiceDefinition;
  const events: string[] = [];
  const { methods } = new Handlers(grpc, events);
  const host = "127.0.0.1";
  if (kind === "dkv") {
    const { GrpcServer } = await import("../../service/server/server.ts");
    const server = new GrpcServer();
    server.addService(definition, methods);
    const port = await server.listen({ address: host, host, port: 0 });
    return {
      address: `${host}:${port}`,
      definition,
      events,
      stop: () => server.close(STOP_MS_MAX),
      [Symbol.asyncDispose]: () => Promise.resolve(server.destroy()),
    };
  }
  const server = new grpc.Server({
    "grpc.max_receive_message_length": MESSAGE_BYTES_MAX,
  });
  server.addService(definition, methods);
  const { promise, resolve, reject } = Promise.withResolvers<number>();
  server.bindAsync(
    `${host}:0`,
    grpc.ServerCredentials.createInsecure(),
    (error, port) => error ? reject(error) : resolve(port),
  );
  return {
    address: `${host}:${await promise}`,
    definition,
    events,
    stop: () => new Promise((done) => server.tryShutdown(() => done())),
    [Symbol.asyncDispose]: () => Promise.resolve(server.forceShutdown()),
  };
}
