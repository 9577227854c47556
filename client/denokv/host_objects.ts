/**
 * Serializes host objects, which V8 leaves to the runtime that embeds it: a `DOMException`, and a
 * secret `CryptoKey`. They may occur in the values of Deno KV, which `serializer.ts` writes so that
 * Deno can read them, too. Deno 2.9.3 stores V8's tag for host objects, the number 2^32 - 1, and
 * then a plain object with a `type`.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { createSecretKey, KeyObject, randomUUID } from "node:crypto";
import { types } from "node:util";
import { DefaultDeserializer } from "node:v8";
import { isBuiltIn } from "../../base/realms.ts";

const DENO_HOST_OBJECT = 2 ** 32 - 1;
const HOST_TAG = "\\\xff\xff\xff\xff\x0f";
/**
 * `node:v8` can't write `HOST_TAG`. So a host object is serialized inside a wrapper that has these
 * two random field names, and {@linkcode withHostTags} then replaces the bytes of the wrapper by
 * the tag.
 */
const [BEGIN, END] = [randomUUID(), randomUUID()];
/**
 * The bytes that V8 writes for the wrapper, before and after the plain object. `$` is the byte 36,
 * the length of a UUID.
 */
const [WRAPPER_HEAD, WRAPPER_TAIL] = [`o"$${BEGIN}`, `"$${END}0{\x02`];

/**
 * Returns the wrapper to serialize in place of a host object; null for other objects. Pass the
 * serialized bytes to {@linkcode withHostTags}.
 */
export function hostObjectOf(value: object): object | null {
  const wrap = (fields: object) => ({ [BEGIN]: fields, [END]: null });
  if (isBuiltIn(value, "DOMException")) {
    const { message, name, stack } = value as DOMException;
    return wrap({ type: "DOMException", message, name, stack });
  }
  if (!types.isCryptoKey(value) || value.type !== "secret") return null;
  const { type: keyType, extractable, usages, algorithm } = value;
  const data = new Uint8Array(KeyObject.from(value).export());
  const fields = { keyType, extractable, usages, algorithm };
  return wrap({
    type: "CryptoKey",
    ...fields,
    keyData: { type: keyType, data },
  });
}

export function withHostTags(bytes: Buffer): Uint8Array {
  if (!bytes.includes(BEGIN)) return bytes;
  const text = bytes.toString("latin1").replaceAll(WRAPPER_HEAD, HOST_TAG);
  return Buffer.from(text.replaceAll(WRAPPER_TAIL, ""), "latin1");
}

/**
 * `DefaultDeserializer` with `_readHostObject`, which Node documents for subclasses, but doesn't
 * declare in its types.
 */
type Extensible = new (
  bytes: Uint8Array,
) => DefaultDeserializer & { _readHostObject(): unknown };

/**
 * Reads the host objects that Deno writes, and also the host objects that Node writes. The package
 * `@deno/kv` stores typed arrays as host objects of Node.
 */
export class Deserializer extends (DefaultDeserializer as Extensible) {
  /**
   * A number that was read to tell Deno's host objects from Node's, and is put back so that the
   * base class can read it again.
   */
  #unread: number[] = [];

  override readUint32(): number {
    return this.#unread.pop() ?? super.readUint32();
  }

  override _readHostObject(): unknown {
    const kind = this.readUint32();
    if (kind !== DENO_HOST_OBJECT) {
      this.#unread.push(kind);
      return super._readHostObject();
    }
    const { type, message, name, stack, ...key } = this.readValue();
    if (type === "DOMException") {
      const error = new DOMException(message, name);
      return Object.defineProperty(error, "stack", { value: stack });
    }
    if (type !== "CryptoKey" || key.keyType !== "secret") {
      throw new TypeError(`Only Deno KV itself can read this ${type}`);
    }
    return createSecretKey(key.keyData.data)
      .toCryptoKey(key.algorithm, key.extractable, key.usages);
  }
}
