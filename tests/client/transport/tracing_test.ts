/** Spans, as the SDK of OpenTelemetry exports them. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";

clusterTest(
  "tracing: calls make spans without keys, and a job links to its enqueue",
  ONE_NODE,
  async ({ addresses }) => {
    const { context, SpanKind, trace } = await import("@opentelemetry/api");
    const { AsyncLocalStorageContextManager } = await import(
      "@opentelemetry/context-async-hooks"
    );
    const sdk = await import("@opentelemetry/sdk-trace-base");
    const exporter = new sdk.InMemorySpanExporter();
    const provider = new sdk.BasicTracerProvider({
      spanProcessors: [new sdk.SimpleSpanProcessor(exporter)],
    });
    trace.setGlobalTracerProvider(provider);
    context.setGlobalContextManager(new AsyncLocalStorageContextManager());
    await using _ = {
      async [Symbol.asyncDispose]() {
        trace.disable();
        context.disable();
        await provider.shutdown();
      },
    };
    const named = (name: string) =>
      exporter.getFinishedSpans().filter((span) => span.name === name);
    await using kv = await connect(addresses);
    const queue = kv.prefix("secret/").queue("mail");
    await using _listener = await queue.listen(async ({ attempt }) => {
      if (attempt === 1) throw new RangeError("secret");
      await kv.delete("secret");
    }, { onError() {} });
    const request = await trace.getTracer("test").startActiveSpan(
      "request",
      async (span) => {
        await kv.put("secret", "secret");
        await assertRejects(() => kv.increment("secret"));
        await Array.fromAsync(kv.list({ prefix: "secret" }));
        await kv.count({ prefix: "secret" });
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
      "server.port": Number(addresses[0]!.split(":")[1]),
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

    await using verbose = await connect(addresses, { traceKeys: true });
    await verbose.get("shown");
    assertEquals(
      named("get default").at(-1)!.attributes["db.query.text"],
      "get shown",
    );
  },
);
