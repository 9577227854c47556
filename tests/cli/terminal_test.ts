/** Formatting for terminals and pipes. */

import { assert, assertEquals } from "@std/assert";
import { setColorEnabled } from "@std/fmt/colors";
import { bold, Output, ProgressBar, table } from "../../cli/terminal.ts";
import {
  formatDuration,
  printable,
  shortened,
} from "../../base/encoding/text.ts";

Deno.test("terminal: control characters are escaped", () => {
  const text = new TextEncoder().encode("ü\t\x1b[2J\x07\n\x9b😀");
  assertEquals(printable(text), "ü\\t\\x1b[2J\\x07\\n\\u009b😀");
  assertEquals(printable(text, { lines: true }), "ü\t\\x1b[2J\\x07\n\\u009b😀");
  assertEquals(printable(Uint8Array.of(0x61, 0xff, 0x00)), "a\\xff\\x00");
});

Deno.test("terminal: output is complete and in order", async () => {
  const got: number[] = [];
  // A pipe that accepts at most 1000 bytes per write.
  const write = (part: Uint8Array) => {
    const taken = part.subarray(0, 1000);
    got.push(...taken);
    return Promise.resolve(taken.length);
  };
  const out = new Output({ write, isTerminal: () => false });
  const wanted: number[] = [];
  for (const size of [0, 10, 70_000, 1, 65_536, 65_535, 2]) {
    const part = new Uint8Array(size).map((_, at) => at * size);
    wanted.push(...part);
    await out.write(part);
  }
  await out.flush();
  assertEquals(new Uint8Array(got), new Uint8Array(wanted));
});

Deno.test("terminal: only the colors of dkv itself reach the terminal, and JSON keeps its meaning", async () => {
  let got = "";
  const write = (part: Uint8Array) => {
    got += new TextDecoder().decode(part);
    return Promise.resolve(part.length);
  };
  const out = new Output({ write, isTerminal: () => true });
  const stored = "\x1b[1m\r\x7f\x9b";
  const shown = "\\x1b[1m\\x0d\\u007f\\u009b";
  setColorEnabled(true);
  await out.line(JSON.stringify(stored));
  await out.line(stored + bold(stored));
  await out.line(table(["A", "B"], [[`${stored}\n`, "b"]])[1]!);
  await out.flush();
  const [json = "", ...lines] = got.split("\n");
  assertEquals([JSON.parse(json), /\p{Cc}/u.test(json)], [stored, false]);
  assertEquals(lines, [
    shown + (Deno.noColor ? shown : `\x1b[1m${shown}\x1b[22m`),
    `${shown}\\n  b`,
    "",
  ]);
});

Deno.test("terminal: a text is shortened between two characters", () => {
  assertEquals(["abcd", "abcde", "ab😀de"].map((text) => shortened(text, 4)), [
    "abcd",
    "abc…",
    "ab…",
  ]);
});

Deno.test("terminal: tables and durations", () => {
  setColorEnabled(false);
  assertEquals(table(["A", "LONG"], [["aaa", "b"], ["c"]]), [
    "A    LONG",
    "aaa  b",
    "c",
  ]);
  assertEquals([7, 59.2, 760, 7500].map(formatDuration), [
    "0:07",
    "1:00",
    "12:40",
    "2:05:00",
  ]);
  setColorEnabled(true);
});

/** Until it is disposed of: a manual clock, and a terminal that records everything drawn on it. */
class FakeScreen implements Disposable {
  nowMs = 5000;
  readonly drawn: string[] = [];

  constructor() {
    performance.now = () => this.nowMs;
    Deno.stderr.isTerminal = () => true;
    Deno.stderr.writeSync = (bytes) => {
      this.drawn.push(new TextDecoder().decode(bytes));
      return bytes.length;
    };
  }

  [Symbol.dispose](): void {
    Reflect.deleteProperty(performance, "now");
    Reflect.deleteProperty(Deno.stderr, "isTerminal");
    Reflect.deleteProperty(Deno.stderr, "writeSync");
  }

  /** The visible line. */
  get line(): string {
    const text = this.drawn.at(-1) ?? "";
    assert(text.startsWith("\r") && text.endsWith("\x1b[K"), text);
    return text.slice(1, -3);
  }
}

Deno.test("terminal: the progress bar shows percentage, rate and time left", () => {
  using screen = new FakeScreen();
  const bar = new ProgressBar("importing");
  bar.update(0, 0);
  const blocks = (full: number) =>
    `[${"█".repeat(full)}${"─".repeat(24 - full)}]`;
  assertEquals(screen.line, `importing ${blocks(0)}   0%  0 records`);
  screen.nowMs += 99;
  bar.update(100, 0.1);
  assertEquals(screen.drawn.length, 1, "redrawn at most ten times a second");
  screen.nowMs += 901;
  bar.update(18_440, 0.25);
  assertEquals(
    screen.line,
    `importing ${blocks(6)}  25%  18,440 records  18,440/s  0:03 left`,
  );
  // Averages of the last few seconds: 12,000 records in six.
  screen.nowMs += 6000;
  bar.update(30_440, 0.3);
  assertEquals(
    screen.line,
    `importing ${blocks(7)}  30%  30,440 records  2,000/s  1:24 left`,
  );
  screen.nowMs += 500;
  assertEquals(bar.end(), 7.5);
  assertEquals(screen.line, "");
});

Deno.test("terminal: no bar if the total is unknown, nothing at all without a terminal", () => {
  using screen = new FakeScreen();
  const bar = new ProgressBar("importing");
  bar.update(0, null);
  screen.nowMs += 2000;
  bar.update(1000, null);
  assertEquals(screen.line, "importing  1,000 records  500/s");
  const { length } = screen.drawn;
  Deno.stderr.isTerminal = () => false;
  const nowhere = new ProgressBar("");
  nowhere.update(1, 0.5);
  screen.nowMs += 1000;
  assertEquals(nowhere.end(), 1);
  assertEquals(screen.drawn.length, length);
});
