/**
 * Converts JavaScript values to the bytes of Deno KV and back, with `node:v8`, so that Deno 2.9.3
 * and Node read each other's values.
 *
 * A _host object_ is an object that V8 leaves to its runtime to serialize, such as a
 * `DOMException`. `node:v8` can't write Deno's tag for host objects. So this module serializes a
 * wrapper in place of each host object, and `withHostTags` then replaces the bytes of the wrapper
 * by that tag (`host_objects.ts`).
 *
 * @module
 */

import { Buffer } from "node:buffer";
import process from "node:process";
import { types } from "node:util";
import * as v8 from "node:v8";
import { Deserializer, hostObjectOf, withHostTags } from "./host_objects.ts";

/** Converts values to the wire format of V8's `ValueSerializer` and back. */
export interface KvSerializer {
  /** Must write version 15, and typed arrays as V8 does, not as host objects. */
  serialize(value: unknown): Uint8Array;
  /** Gets version 15 or older. */
  deserialize(bytes: Uint8Array): unknown;
}

const VERSION_TAG = 0xff;
/**
 * Deno KV writes version 16 of V8's format, which Node 26 refuses. It differs from version 15
 * only for buffers of 4 GiB or more, so a value can be relabelled as version 15 before it is read.
 */
const DENO_VERSION = 16;
const PORTABLE_VERSION = 15;
const HEADER_BYTES = 2;
/** The bytes that V8 writes for `{}`, after the header. */
const EMPTY_OBJECT = Buffer.from("o{\0");

/** @throws {TypeError} on Bun, whose `node:v8` has a format of its own. */
export function defaultSerializer(): KvSerializer {
  if (process.versions["bun"] !== undefined) {
    throw new TypeError(
      "On Bun, openKv needs the option serializer, with serialize and deserialize for V8's format: " +
        "Deno and Node can't read what Bun's node:v8 writes",
    );
  }
  return {
    serialize: (value) => withHostTags(serialize(storable(value))),
    deserialize(bytes) {
      const deserializer = new Deserializer(bytes);
      deserializer.readHeader();
      return deserializer.readValue();
    },
  };
}

/** @throws {RangeError} as in Deno KV */
export function deserializeWith(
  serializer: KvSerializer,
  data: Uint8Array,
): unknown {
  const bytes = new Uint8Array(data);
  if (bytes[0] === VERSION_TAG && bytes[1] === DENO_VERSION) {
    bytes[1] = PORTABLE_VERSION;
  }
  try {
    return serializer.deserialize(bytes);
  } catch (cause) {
    throw new RangeError("could not deserialize value", { cause });
  }
}

/**
 * Serializes a value with V8's plain serializer. `v8.serialize` would write typed arrays as host
 * objects of Node, which Deno KV can't read.
 */
function serialize(value: unknown): Buffer {
  const serializer = new v8.Serializer();
  serializer.writeHeader();
  try {
    serializer.writeValue(value);
  } catch (cause) {
    throw new TypeError((cause as Error).message, { cause });
  }
  return serializer.releaseBuffer();
}

/** Copies a value, and replaces the parts that V8 alone wouldn't store as Deno KV does. */
function storable(root: unknown): unknown {
  const copies = new Map<object, unknown>();
  const copyOf = (value: unknown): unknown => {
    if (typeof value !== "object" || value === null) return value;
    if (copies.has(value)) return copies.get(value);
    const copy = shellOf(value);
    copies.set(value, copy ?? replacementOf(value));
    if (types.isMap(value) && copy instanceof Map) {
      value.forEach((element, key) => copy.set(copyOf(key), copyOf(element)));
    } else if (types.isSet(value) && copy instanceof Set) {
      value.forEach((element) => copy.add(copyOf(element)));
    } else if (copy !== null) {
      for (
        const name of copy instanceof Error ? ["cause"] : Object.keys(value)
      ) {
        Reflect.set(copy, name, copyOf(Reflect.get(value, name)));
      }
    }
    return copies.get(value);
  };
  return copyOf(root);
}

/**
 * A new container of the same kind as `value`, which the caller fills with copies of the contents.
 * Null if `value` isn't a map, set, array, plain object or error with a cause.
 */
function shellOf(value: object): object | null {
  if (types.isProxy(value)) return null;
  if (types.isMap(value)) return new Map();
  if (types.isSet(value)) return new Set();
  if (Array.isArray(value)) return Array.prototype.concat(value);
  if (kindOf(value) === "Object") return Object.create(null);
  if (!types.isNativeError(value) || !Object.hasOwn(value, "cause")) {
    return null;
  }
  const { name, message, stack } = value;
  return Object.assign(new Error(message, { cause: null }), { name, stack });
}

/**
 * What to serialize for an object that isn't a container; usually the object itself.
 *
 * @throws {TypeError} for an object such as a `Blob` or a `URL`, which would be read as `{}`.
 */
function replacementOf(value: object): object {
  if (ArrayBuffer.isView(value)) {
    // V8 stores a typed array with its whole `ArrayBuffer`. Node cuts small `Buffer`s from a shared
    // pool, so without a copy, the data of unrelated buffers would end up in the store.
    const isPooled = types.isUint8Array(value) &&
      value.length < Buffer.poolSize / 2 &&
      value.buffer.byteLength >= Buffer.poolSize;
    return isPooled ? new Uint8Array(value) : value;
  }
  const host = hostObjectOf(value);
  if (host !== null) return host;
  if (!EMPTY_OBJECT.equals(serialize(value).subarray(HEADER_BYTES))) {
    return value;
  }
  throw new TypeError(
    `${kindOf(value)} objects can't be stored: nothing of them would be kept`,
  );
}

function kindOf(value: object): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}
