/** etcd's `Maintenance` service, without a node. */

import { assertGreaterOrEqual } from "@std/assert";
import { clearImmediate, setImmediate } from "node:timers";
import { TRUSTED } from "../../../store/users/caller.ts";
import { LIMITS } from "../../../base/limits.ts";
import { startSingle } from "../single.ts";
import { needs, NODE_NEEDS } from "../../harness/needs.ts";
import { serve } from "../served.ts";
import { EtcdClient } from "./client.ts";

const PAGES = 10;

needs(
  NODE_NEEDS,
  "etcd/maintenance: HashKV does not block the event loop",
  async () => {
    const services = startSingle();
    const value = new Uint8Array(LIMITS.listPageBytes);
    for (let at = 0; at < PAGES; at++) {
      await services.service.write(
        { type: "put", key: `k${at}`, value, lease: 0n, returnPrevious: false },
        { caller: TRUSTED, writeId: null, timeoutMs: null },
      );
    }
    await using server = await serve(services);
    using client = await EtcdClient.open(server.address);
    // The call itself takes iterations, too, so count only the iterations in which a page was read.
    const { keys } = services.group.store;
    const findPage = keys.findPage.bind(keys);
    const withPages = new Set<number>();
    let iteration = 0;
    keys.findPage = (...args) => (withPages.add(iteration), findPage(...args));
    let next = setImmediate(function count() {
      iteration++;
      next = setImmediate(count);
    });
    await client.call("Maintenance.HashKV");
    clearImmediate(next);
    assertGreaterOrEqual(withPages.size, PAGES - 1);
  },
);
