import { assertEquals, assertStringIncludes } from "@std/assert";
import { Logger, type LogLevel } from "../../../base/monitoring/log.ts";

function capture(level?: LogLevel): { lines: string[]; log: Logger } {
  const lines: string[] = [];
  const log = new Logger({
    node: "node1",
    ...(level === undefined ? {} : { level }),
    sink: (line) => lines.push(line),
    now: () => Date.UTC(2026, 10, 22, 21, 45, 28, 123),
  });
  return { lines, log };
}

Deno.test("log: a line has time, level, node, message and fields", () => {
  const { lines, log } = capture();
  log.info("became leader", { term: 3, lastIndex: 17 });
  log.error("Cannot write", { path: "a b", missing: undefined, empty: "" });
  assertEquals(lines, [
    "2026-11-22T21:45:28.123Z info  node1 became leader term=3 lastIndex=17",
    '2026-11-22T21:45:28.123Z error node1 Cannot write path="a b" empty=""',
  ]);
});

Deno.test("log: lines below the level are dropped", () => {
  for (
    const [level, expected] of [
      ["debug", 4],
      [undefined, 3],
      ["info", 3],
      ["warn", 2],
      ["error", 1],
    ] as const
  ) {
    const { lines, log } = capture(level);
    log.debug("a");
    log.info("b");
    log.warn("c");
    log.error("d");
    assertEquals(lines.length, expected, level);
  }
});

Deno.test("log: line breaks and control characters in values are removed", () => {
  const { lines, log } = capture();
  log.warn("a\nb\r\x1b[31mc", {
    text: 'x="1"\n2',
    error: new Error("no\nway"),
    list: [1, 2n],
    big: 2n ** 63n,
    long: "l".repeat(10_000),
  });
  const [line = ""] = lines;
  assertEquals(/\p{Cc}/u.test(line), false);
  assertStringIncludes(
    line,
    String.raw`a b [31mc text="x=\"1\"\n2" error="no\nway"`,
  );
  assertStringIncludes(
    line,
    String.raw`list="[1,\"2\"]" big=9223372036854775808`,
  );
  assertEquals(line.length < 700, true);
});

Deno.test("log: fields of the logger are added to each line", () => {
  const { lines, log } = capture();
  log.with({ group: "default" }).with({ peer: "node2" }).info("up", {
    peer: 3,
  });
  assertStringIncludes(lines[0] ?? "", "node1 up group=default peer=3");
});

Deno.test("log: a JSON line keeps numbers, and no field replaces its head", () => {
  const lines: unknown[] = [];
  const sink = (line: string) => lines.push(JSON.parse(line));
  new Logger({ node: "n1", format: "json", sink, now: () => 0 }).with({
    term: 3,
  }).warn('a "b"', { node: "n2", id: 1n, no: undefined });
  assertEquals(lines, [{
    time: "1970-01-01T00:00:00.000Z",
    level: "warn",
    node: "n1",
    message: 'a "b"',
    term: 3,
    _node: "n2",
    id: "1",
  }]);
});
