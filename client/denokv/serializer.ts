/**
 * Converts JavaScript values to the bytes of Deno KV and back, with `node:v8`, so that Deno 2.9.3 and Node
 * read each other's values.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import process from "node:process";
import { types } from "node:util";
import * as v8 from "node:v8";

/** Converts values to the wire format of V8's `ValueSerializer` and back. */
export interface KvSerializer {
  /** Must write version 15, and typed arrays as V8 does, not as host objects. */
  serialize(value: unknown): Uint8Array;
  /** Gets version 15 or older. */
  deserialize(bytes: Uint8Array): unknown;
}

const VERSION_TAG = 0xff;
/** Deno KV writes version 16, which Node 20 to 26 refuse. It differs from 15 only for buffers from 4 GiB. */
const DENO_VERSION = 16;
const PORTABLE_VERSION = 15;

/** @throws {TypeError} on Bun, whose `node:v8` has a format of its own. */
export function defaultSerializer(): KvSerializer {
  if (process.versions["bun"] !== undefined) {
    throw new TypeError(
      "On Bun, openKv needs the option serializer, with serialize and deserialize for V8's format: " +
        "Deno and Node can't read what Bun's node:v8 writes",
    );
  }
  const misplacesCause = writesCauseFirst();
  return {
    serialize(value) {
      if (misplacesCause) refuseCauses(value);
      const bytes = serialize(value);
      // A pool is never smaller.
      return bytes.length < Buffer.poolSize
        ? bytes
        : serialize(withoutPools(bytes));
    },
    // Unlike the plain `Deserializer`, it also reads the host objects that `@deno/kv` stores.
    deserialize: (bytes) => v8.deserialize(bytes),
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

/** Not `v8.serialize`, which writes typed arrays as host objects of Node. Deno KV can't read host objects. */
function serialize(value: unknown): Uint8Array {
  const serializer = new v8.Serializer();
  serializer.writeHeader();
  try {
    serializer.writeValue(value);
  } catch (cause) {
    throw new TypeError((cause as Error).message, { cause });
  }
  return serializer.releaseBuffer();
}

/**
 * V8 stores a view with its whole buffer. A small `Buffer` shares that with others, whose data must not
 * end up in the store. So this returns a copy of the value in which such views have buffers of their own.
 */
function withoutPools(serialized: Uint8Array): unknown {
  const root = [v8.deserialize(serialized)];
  const copies = new Map<unknown, Uint8Array>();
  const own = (one: unknown) => {
    const isPooled = types.isUint8Array(one) &&
      one.length < Buffer.poolSize / 2 &&
      one.buffer.byteLength >= Buffer.poolSize;
    if (isPooled && !copies.has(one)) copies.set(one, new Uint8Array(one));
    return copies.get(one) ?? one;
  };
  for (const object of objectsIn(root)) {
    if (types.isMap(object)) {
      const entries = [...object as Map<unknown, unknown>];
      object.clear();
      for (const [key, one] of entries) object.set(own(key), own(one));
    } else if (types.isSet(object)) {
      const members = [...object];
      object.clear();
      for (const one of members) object.add(own(one));
    } else {
      for (const name of fieldsOf(object)) {
        Reflect.set(object, name, own(Reflect.get(object, name)));
      }
    }
  }
  return root[0];
}

/** The V8 of Node 20 writes the cause of an error before its stack, and newer ones refuse that. */
function writesCauseFirst(): boolean {
  const error = Object.assign(new Error("", { cause: "CAUSE" }), {
    stack: "STACK",
  });
  const text = Buffer.from(serialize(error)).toString("latin1");
  return text.indexOf("CAUSE") < text.indexOf("STACK");
}

function refuseCauses(value: unknown): void {
  for (const object of objectsIn([value])) {
    if (!types.isNativeError(object) || !Object.hasOwn(object, "cause")) {
      continue;
    }
    throw new TypeError(
      `Node ${process.versions.node} stores an Error with a cause so that Deno and newer versions of ` +
        "Node can't read it. Remove the cause, or use a newer version",
    );
  }
}

/** An object and all that it refers to, each once, without binary data. */
function objectsIn(root: object): Set<object> {
  const objects = new Set([root]);
  for (const object of objects) {
    const parts = types.isMap(object) || types.isSet(object)
      ? [...object.keys(), ...object.values()]
      : fieldsOf(object).map((name) => Reflect.get(object, name));
    for (const part of parts) {
      const isObject = typeof part === "object" && part !== null;
      if (isObject && !ArrayBuffer.isView(part)) objects.add(part);
    }
  }
  return objects;
}

function fieldsOf(object: object): string[] {
  const names = Object.keys(object);
  return Object.hasOwn(object, "cause") ? [...names, "cause"] : names;
}
