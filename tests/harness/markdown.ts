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
