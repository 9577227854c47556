/** etcd's `Maintenance` service, without a node. */

import { assertEquals, assertGreaterOrEqual } from "@std/assert";
import { clearImmediate, setImmediate } from "node:timers";
import { NOBODY } from "../../base/tls/subject.ts";
import { TRUSTED } from "../../store/caller.ts";
import { LIMITS } from "../../base/limits.ts";
import { startSingle } from "../service/single.ts";
import type { EtcdContext } from "../../service/etcd/handler.ts";
import { needs } from "../harness/needs.ts";

const PAGES = 10;

needs(
  ["env"],
  "etcd/maintenance: HashKV does not block the event loop",
  async () => {
    const { maintenanceHandlers } = await import(
      "../../service/etcd/maintenance.ts"
    );
    const services = startSingle();
    const value = new Uint8Array(LIMITS.listPageBytes);
    for (let at = 0; at < PAGES; at++) {
      await services.service.put({
        type: "put",
        key: `k${at}`,
        value,
        lease: 0n,
        returnPrevious: false,
      }, { caller: TRUSTED, writeId: null, timeoutMs: null });
    }
    const handlers = maintenanceHandlers(
      { ...services, header: () => ({}) } as unknown as EtcdContext,
    );
    let iterations = 0;
    let next = setImmediate(function count() {
      iterations++;
      next = setImmediate(count);
    });
    const call = {
      request: { revision: "0" },
      getDeadline: () => Infinity,
      credentials: NOBODY,
    };
    const { promise, resolve } = Promise.withResolvers<unknown>();
    const hashKv = handlers["HashKV"] as unknown as (
      call: object,
      callback: (error: unknown, response: unknown) => void,
    ) => void;
    hashKv(call, (error, response) => resolve(error ?? response));
    const response = await promise as {
      hash: number;
      compact_revision: number;
    };
    clearImmediate(next);
    assertEquals(response.compact_revision, -1);
    assertGreaterOrEqual(iterations, PAGES - 1);
  },
);
