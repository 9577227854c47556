/** etcd's `Maintenance` service, without a node. */

import { assertGreaterOrEqual } from "@std/assert";
import { clearImmediate, setImmediate } from "node:timers";
import { TRUSTED } from "../../../store/caller.ts";
import { LIMITS } from "../../../base/limits.ts";
import { startSingle } from "../single.ts";
import type { EtcdContext } from "../../../service/etcd/handler.ts";
import type { HandlerOptions } from "../../../service/server/handler.ts";
import { needs } from "../../harness/needs.ts";

const PAGES = 10;

needs(
  ["env"],
  "etcd/maintenance: HashKV does not block the event loop",
  async () => {
    const { ON_A_REPLICA } = await import(
      "../../../service/etcd/maintenance.ts"
    );
    const services = startSingle();
    const value = new Uint8Array(LIMITS.listPageBytes);
    for (let at = 0; at < PAGES; at++) {
      await services.service.write({
        type: "put",
        key: `k${at}`,
        value,
        lease: 0n,
        returnPrevious: false,
      }, { caller: TRUSTED, writeId: null, timeoutMs: null });
    }
    let iterations = 0;
    let next = setImmediate(function count() {
      iterations++;
      next = setImmediate(count);
    });
    await ON_A_REPLICA.HashKV(
      { revision: 0 },
      services as unknown as EtcdContext,
      { caller: TRUSTED, timeoutMs: null } as HandlerOptions,
    );
    clearImmediate(next);
    assertGreaterOrEqual(iterations, PAGES - 1);
  },
);
