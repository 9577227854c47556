/**
 * Finds descriptors, which are compiled `.proto` files, by the names in them. The reflection
 * service (`reflection.ts`) answers its requests from this index.
 *
 * @module
 */

import { Reader } from "../../base/encoding/protobuf.ts";
import {
  type File,
  type Message,
  readFile,
  readFileSet,
} from "../../proto/generated/descriptor_names.ts";

export class DescriptorIndex {
  /** The full names of all services, such as `kvstore.v1.KeyValue`. */
  readonly services: readonly string[];
  /** The encoded descriptor and the imports of each file, by the name of the file. */
  readonly #files = new Map<
    string,
    { readonly encoded: Uint8Array; readonly imports: readonly string[] }
  >();
  /** The name of the file that declares each full name. */
  readonly #fileNames = new Map<string, string>();

  /** @param descriptorSet An encoded `FileDescriptorSet` that includes every imported file. */
  constructor(descriptorSet: Uint8Array) {
    const services: string[] = [];
    for (const encoded of readFileSet(new Reader(descriptorSet)).files) {
      const file = readFile(new Reader(encoded));
      this.#files.set(file.name, { encoded, imports: file.imports });
      for (const symbol of symbolsOf(file)) {
        this.#fileNames.set(symbol, file.name);
      }
      for (const { name } of file.services) {
        services.push(`${file.package}.${name}`);
      }
    }
    this.services = services.sort();
  }

  /** The name of the file that declares a full name; undefined if no file does. */
  fileNameOf(symbol: string): string | undefined {
    return this.#fileNames.get(symbol);
  }

  /**
   * The encoded descriptor of a file, followed by the descriptors of all files that it imports,
   * directly or not. Undefined if there is no such file.
   */
  withImports(fileName: string): Uint8Array[] | undefined {
    if (!this.#files.has(fileName)) return undefined;
    const descriptors: Uint8Array[] = [];
    // The loop also visits the names that it adds to the set.
    const names = new Set([fileName]);
    for (const name of names) {
      const { encoded, imports } = this.#files.get(name)!;
      descriptors.push(encoded);
      for (const imported of imports) names.add(imported);
    }
    return descriptors;
  }
}

/** The full names of everything that a file declares. */
function* symbolsOf(file: File): Generator<string> {
  yield* typesIn(file, file.package);
  for (const { name, members } of file.services) {
    const service = `${file.package}.${name}`;
    yield service;
    for (const method of members) yield `${service}.${method.name}`;
  }
}

/** The full names of the messages and enums in a package or a message, and of their parts. */
function* typesIn(
  { messages, enums }: Pick<Message, "messages" | "enums">,
  scope: string,
): Generator<string> {
  for (const message of messages) {
    const fullName = `${scope}.${message.name}`;
    yield fullName;
    for (const { name } of [...message.fields, ...message.oneofs]) {
      yield `${fullName}.${name}`;
    }
    yield* typesIn(message, fullName);
  }
  for (const { name, members } of enums) {
    yield `${scope}.${name}`;
    // As in C++, the full name of a value doesn't include the name of its enum.
    for (const value of members) yield `${scope}.${value.name}`;
  }
}
