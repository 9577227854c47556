/**
 * Reads the code blocks of a page, so that tests can run what it shows.
 *
 * @module
 */

/** The code blocks in a language. */
export function blocksOf(page: string, language: string): string[] {
  const regexp = new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\`$`, "gms");
  return Array.from(page.matchAll(regexp), ([, block = ""]) => block);
}

/** A code block of a page or a docstring. */
export interface Example {
  /** The file and line where it begins: `client/client.ts:245`. */
  readonly place: string;
  readonly text: string;
}

/**
 * The code blocks of the docstrings in a module, or of a Markdown page.
 *
 * @param language A regular expression for the word after the opening backticks.
 */
export function examplesOf(
  text: string,
  path: string,
  language = "ts",
): Example[] {
  const fence = "```";
  const blocks = text.matchAll(
    new RegExp(
      String
        .raw`^( *\*| *)( ?)${fence}(?:${language})\n((?:(?:\1.*)?\n)*?)\1\2${fence}$`,
      "gm",
    ),
  );
  return Array.from(blocks, (match) => {
    const { index, 1: margin = "", 2: gap = "", 3: block = "" } = match;
    const line = text.slice(0, index).split("\n").length;
    const lines = block.split("\n").map((line) =>
      line.slice(margin.length + gap.length)
    );
    return { place: `${path}:${line}`, text: lines.join("\n") };
  });
}

/** A command in a `console` block. */
export interface ShownCommand {
  /** The name in its prompt: `node1` for `node1$`, and empty for `$`. */
  readonly machine: string;
  /** Lines that end with a backslash are joined. */
  readonly line: string;
  readonly words: string[];
  /** The lines below it; empty if none are shown. */
  readonly output: string;
}

/** The commands of all `console` blocks. */
export function commandsOf(page: string): ShownCommand[] {
  return blocksOf(page, "console")
    .flatMap((block) => block.replace(/\\\n */g, "").split(/^(?=\w*\$ )/m))
    .flatMap((text) => {
      const [, machine = "", line, output = ""] =
        text.match(/^(\w*)\$ ([^\n]*)\n(.*)$/s) ?? [];
      return line ? [{ machine, line, words: wordsOf(line), output }] : [];
    });
}

/** The text below each heading, up to the next heading of any level but the first. */
export function sectionsOf(page: string): [heading: string, text: string][] {
  return page.split(/^##+ /m).map((text) => [text.split("\n")[0]!, text]);
}

/** The words of a command, without the quotes around them. */
export function wordsOf(line: string): string[] {
  const words = line.match(/(?:"[^"]*"|'[^']*'|[^\s"])+/g) ?? [];
  return words.map((word) => word.replace(/(["'])(.*?)\1/g, "$2"));
}

/** The anchors of a page, as GitHub makes them of its headings. */
export function anchorsOf(text: string): string[] {
  return Array.from(
    text.matchAll(/^#+ (.+)$/gm),
    ([, heading = ""]) =>
      heading.toLowerCase().replace(/[^\p{L}\p{N} _-]/gu, "")
        .replaceAll(" ", "-"),
  );
}

/**
 * Matches the output from which a page shows an excerpt: `…` is any text, and numbers may differ.
 */
export function excerptPattern(excerpt: string): RegExp {
  const withAnyNumbers = (text: string) =>
    text.split(/\d+(?:,\d{3})*/).map(RegExp.escape).join("[\\d,]+");
  return new RegExp(
    excerpt.trimEnd().split("\n…\n").map(withAnyNumbers).join("[^]+"),
  );
}

/** The output that the comments of an example promise. */
export function promisedOutput(program: string): string[] {
  return Array.from(
    program.matchAll(/console\.log\(.*\); \/\/ (.*)$/gm),
    ([, output = ""]) => output,
  );
}
