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

/** The commands of all `console` blocks, each with the output below it; empty if none is shown. */
export function commandsOf(page: string) {
  return blocksOf(page, "console")
    .flatMap((block) => block.split(/^\$ /m).slice(1))
    .map((command) => {
      const [line = "", ...output] = command.split("\n");
      return { line, words: wordsOf(line), output: output.join("\n") };
    });
}

/** The words of a command, without the quotes around them. */
export function wordsOf(line: string): string[] {
  const words = line.match(/(?:"[^"]*"|[^\s"])+/g) ?? [];
  return words.map((word) => word.replaceAll('"', ""));
}
