import { assert, assertEquals, assertMatch } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { errorOfResult } from "../../../store/result.ts";
import { needs } from "../../harness/needs.ts";
import { emptyStore } from "../../store/fake_rows.ts";
import { applyOne, delRange, put } from "../../store/requests.ts";

const TOO_LARGE = "etcdserver: request is too large";

needs(
  ["env"],
  "etcd errors: only a command beyond its budget has dkv's message after etcd's text",
  async () => {
    // This module loads grpc-js, which reads the environment.
    const { etcdStatus } = await import("../../../service/etcd/errors.ts");
    const { store } = emptyStore({ derivedBytesMax: 1000 });
    for (const name of "abc") applyOne(store, put(name.repeat(500)));
    const result = applyOne(store, delRange({ start: "a", end: "d" }));
    assert(result.type === "error");
    assertMatch(
      etcdStatus(errorOfResult(result)).message,
      RegExp(`^${TOO_LARGE}: .*derivedBytesMax.*dkv del`),
    );
    const other = new DkvError("REQUEST_TOO_LARGE", result.message);
    assertEquals(etcdStatus(other).message, TOO_LARGE);
  },
);
