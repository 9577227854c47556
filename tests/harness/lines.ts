/**
 * Reads streams of text, such as JSON lines.
 *
 * @module
 */

/**
 * @param options `isCut`: the writer may have been killed within a line, so a line without its end
 *   is dropped.
 */
export async function* linesOf(
  stream: ReadableStream<Uint8Array<ArrayBuffer>>,
  { isCut = false } = {},
): AsyncGenerator<string> {
  let rest = "";
  for await (const text of stream.pipeThrough(new TextDecoderStream())) {
    const lines = text.split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop()!;
    yield* lines;
  }
  if (rest !== "" && !isCut) yield rest;
}
