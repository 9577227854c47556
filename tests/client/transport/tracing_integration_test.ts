/** Spans, as the SDK of OpenTelemetry exports them. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { type Client, connect, unchecked } from "../../../client/client.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";

type User = { age: number };

/** Installs the SDK until the result is disposed of, and collects the spans. */
async function startTracing() {
  const { context, trace } = await import("@opentelemetry/api");
  const { AsyncLocalStorageContextManager } = await import(
    "@opentelemetry/context-async-hooks"
  );
  const sdk = await import("@opentelemetry/sdk-trace");
  const exporter = new sdk.InMemorySpanExporter();
  const provider = new sdk.TracerProvider({
    spanProcessors: [new sdk.SimpleSpanProcessor({ exporter })],
  });
  trace.setGlobalTracerProvider(provider);
  context.setGlobalContextManager(new AsyncLocalStorageContextManager());
  return {
    exporter,
    named: (name: string) =>
      exporter.getFinishedSpans().filter((span) => span.name === name),
    async [Symbol.asyncDispose]() {
      trace.disable();
      context.disable();
      await provider.shutdown();
    },
  };
}

type Tracing = Awaited<ReturnType<typeof startTracing>>;

/** The calls of a request are its children, and both deliveries of a job link to the enqueue. */
async function checkRequest(
  kv: Client,
  { exporter, named, address }: Tracing & { address: string },
): Promise<void> {
  const { SpanKind, trace } = await import("@opentelemetry/api");
  const queue = kv.prefix("secret/").queue("mail");
  await using _listener = await queue.listen(async ({ attempt }) => {
    if (attempt === 1) throw new RangeError("secret");
    await kv.delete("secret");
  }, { onError() {} });
  const request = await trace.getTracer("test").startActiveSpan(
    "request",
    async (span) => {
      await kv.put("secret", "secret");
      await assertRejects(() => kv.increment("secret"), Error, "integer");
      await Array.fromAsync(kv.list({ prefix: "secret", partial: true }));
      await kv.count({ prefix: "secret", partial: true });
      await queue.enqueue("secret", { id: "secret", backoffMs: [1] });
      return span.spanContext();
    },
  );
  await eventually(
    "both deliveries end",
    () => named("process mail").length === 2,
  );
  const children = exporter.getFinishedSpans().filter((span) =>
    span.parentSpanContext?.spanId === request.spanId
  );
  assertEquals(
    children.map((
      { name, kind, attributes },
    ) => [name, kind, attributes["error.type"]]),
    [
      ["put default", SpanKind.CLIENT, undefined],
      ["transact default", SpanKind.CLIENT, "VALUE_INVALID"],
      ["list default", SpanKind.CLIENT, undefined],
      ["count default", SpanKind.CLIENT, undefined],
      ["transact default", SpanKind.CLIENT, undefined],
      ["send mail", SpanKind.PRODUCER, undefined],
    ],
  );
  assertEquals(children[0]!.attributes, {
    "db.system.name": "dkv",
    "db.namespace": "default",
    "db.operation.name": "put",
    "server.address": "127.0.0.1",
    "server.port": Number(address.split(":")[1]),
  });
  const { spanId } = children.at(-1)!.spanContext();
  const jobs = named("process mail");
  assertEquals(
    jobs.map((
      { links, attributes },
    ) => [links[0]?.context.spanId, attributes["error.type"]]),
    [[spanId, "RangeError"], [spanId, undefined]],
  );
  assertEquals(
    named("delete default")[0]!.parentSpanContext,
    jobs[1]!.spanContext(),
  );
  const all = exporter.getFinishedSpans().map((
    { name, attributes, status, events },
  ) => [name, attributes, status, events]);
  assert(!JSON.stringify(all).includes("secret"));
}

/** Calls that consist of other calls have those calls as their children. */
async function checkNesting(kv: Client, { exporter }: Tracing): Promise<void> {
  const { trace } = await import("@opentelemetry/api");
  const indexes = { age: { unique: true } };
  const users = kv.collection("secret:", unchecked<User>(), {
    indexes,
  });
  await users.put("ann", { age: 1 });
  await users.by("age").get(1);
  // The calls run at once, and the updates of one key wait for each other.
  const calls = [
    () => kv.update("n", () => "1"),
    () => kv.update("n", () => "2"),
    () => kv.transaction(async (tx) => tx.put("m", `${await tx.get("m")}`)),
    () => users.update("bob", () => ({ age: 2 })),
    () => users.by("age").get(1),
    async () => {
      for await (const _ of users.list()) return await kv.get("in the loop");
    },
    () => users.deleteMany(["eve"]),
    () => users.deleteRange({ prefix: "guest/" }),
  ];
  exporter.reset();
  const roots = await Promise.all(
    calls.map((call) =>
      trace.getTracer("test").startActiveSpan("root", async (span) => {
        await call();
        return span.spanContext().spanId;
      })
    ),
  );
  /** The distinct paths from a span to the spans without children below it. */
  const pathsBelow = (id: string): string[] => {
    const paths = exporter.getFinishedSpans()
      .filter((span) => span.parentSpanContext?.spanId === id)
      .flatMap((span) => {
        const name = span.name.replace(" default", "");
        const below = pathsBelow(span.spanContext().spanId);
        return below.length ? below.map((path) => `${name} > ${path}`) : name;
      });
    return [...new Set(paths)].sort();
  };
  assertEquals(roots.map(pathsBelow), [
    ["update > get", "update > transact"],
    ["update > transact"],
    ["transaction > transact"],
    ["collection.update > get", "collection.update > transact"],
    ["collection.by.get > query"],
    ["collection.list > list", "get"],
    ["collection.deleteMany > transact"],
    ["collection.deleteRange > delete"],
  ]);
}

clusterTest(
  "tracing: calls make nested spans without keys, and a job links to its enqueue",
  ONE_NODE,
  async ({ addresses }) => {
    await using tracing = await startTracing();
    await using kv = await connect(addresses);
    await checkRequest(kv, { ...tracing, address: addresses[0]! });
    await checkNesting(kv, tracing);

    await using verbose = await connect(addresses, { traceKeys: true });
    await verbose.get("shown");
    assertEquals(
      tracing.named("get default").at(-1)!.attributes["db.query.text"],
      "get shown",
    );
  },
);
