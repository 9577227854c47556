import { assertEquals, assertStringIncludes } from "@std/assert";
import manifest from "../../deno.json" with { type: "json" };
import plugin from "../../scripts/lint_plugin.ts";
import { needs, ROOT, tempDir } from "../harness/needs.ts";
import { outcomeOf } from "../harness/outcome.ts";

/** The pieces of the code that a rule reports. */
function reported(rule: string, code: string): string[] {
  return Deno.lint.runPlugin(plugin, "example.ts", code)
    .filter(({ id }) => id === `dkv/${rule}`)
    .map(({ range }) => code.slice(...range));
}

/** Replaces `BODY` in the template with statements, so that the code has this many lines. */
function withLines(template: string, lines: number): string {
  return template.replace("BODY", `\n${"  step();\n".repeat(lines - 2)}`);
}

Deno.test("lint plugin: a function of any kind may have 70 lines, and no more", () => {
  const templates = [
    "function a() {BODY}",
    "export async function* a<T>(b: T) {BODY}",
    "const a = function () {BODY};",
    "const a = () => {BODY};",
    "const a = () => b(`BODY`);",
    'test("ä 🦕", async () => {BODY});',
    "const a = { b() {BODY} };",
    "class A { constructor() {BODY} }",
    "class A { static async #b() {BODY} }",
    "class A { get b() {BODY} }",
    "class A { b = () => {BODY} }",
  ];
  for (const template of templates) {
    const countAt = (lines: number) =>
      reported("function-length", withLines(template, lines)).length;
    assertEquals([countAt(70), countAt(71)], [0, 1], template);
  }
});

Deno.test("lint plugin: a long function is marked in its first line, and other blocks may be long", () => {
  const inner = withLines("function outer() { call(() => {BODY}); }", 71);
  assertEquals(reported("function-length", inner).sort(), [
    "() => {",
    "function outer() { call(() => {",
  ]);
  for (const template of ["class A { static {BODY} }", "if (a) {BODY}"]) {
    assertEquals(reported("function-length", withLines(template, 100)), []);
  }
});

/** Conditions without the parentheses that they need, and with them. */
const MIXED: Readonly<Record<string, string>> = {
  "a && b || c": "(a && b) || c",
  "a || b && c": "a || (b && c)",
  "a && b && c || d && e || f": "(a && b && c) || (d && e) || f",
  "(a && b || c)": "((a && b) || c)",
  "(a) && (b) || (c) && (d)": "((a) && (b)) || ((c) && (d))",
  "a && (b || c && d) || e": "(a && (b || (c && d))) || e",
  "f(a && b || c)": "f((a && b) || c)",
  "a /* ( */ || /* ( */ b && c /* ) */":
    "a /* ( */ || /* ( */ (b && c) /* ) */",
  '"🦕" && a ||\n  "ä" && b': '("🦕" && a) ||\n  ("ä" && b)',
};

Deno.test("lint plugin: && inside || needs parentheses, and nothing else does", () => {
  assertEquals(reported("mixed-conditions", "a && b || c || d && e").sort(), [
    "a && b",
    "d && e",
  ]);
  const clear = [
    "a && b && c",
    "a || b || c",
    "a && (b || c)",
    "!(a && b) || c",
  ];
  for (const code of [...clear, ...Object.values(MIXED)]) {
    assertEquals(reported("mixed-conditions", code), [], code);
  }
});

/** Runs `deno lint --fix` without the network, and returns the fixed code with the outcome. */
async function lintAndFix(source: string, lint: object) {
  await using dir = await tempDir();
  Deno.writeTextFileSync(`${dir.path}/deno.json`, JSON.stringify({ lint }));
  const path = `${dir.path}/example.ts`;
  Deno.writeTextFileSync(path, source);
  const outcome = await outcomeOf(["lint", "--fix"], {
    cwd: dir.path,
    env: { DENO_DIR: `${dir.path}/cache`, HTTPS_PROXY: "http://127.0.0.1:1" },
  });
  return { ...outcome, fixed: Deno.readTextFileSync(path) };
}

const PLUGINS = manifest.lint.plugins.map((path) => ROOT + path);

needs(
  ["read", "write", "run"],
  "lint plugin: `deno lint --fix` adds the parentheses",
  async () => {
    const { code, stderr, fixed } = await lintAndFix(
      Object.keys(MIXED).join(";\n"),
      { plugins: PLUGINS, rules: { tags: [] } },
    );
    assertEquals(code, 0, stderr);
    assertEquals(fixed.split(";\n"), Object.values(MIXED));
  },
);

needs(
  ["read", "write", "run"],
  "lint plugin: with the rules of deno.json, a long function fails `deno lint`",
  async () => {
    const { code, stderr } = await lintAndFix(
      withLines("export function a() {BODY}", 71),
      { plugins: PLUGINS, rules: manifest.lint.rules },
    );
    assertEquals(code, 1, stderr);
    assertStringIncludes(stderr, "dkv/function-length");
  },
);
