/** A node passes requests of Deno KV on to the leader while it can't serve them itself. */

import { assertEquals, assertGreater } from "@std/assert";
import { Buffer } from "node:buffer";
import { needs, NODE_NEEDS } from "../../harness/needs.ts";
import { setting, Wire } from "./wire.ts";
import { startSingle } from "../single.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import { serve } from "../served.ts";

const WRITE = { mutations: [setting("A", Buffer.of(1))] };

/** A node whose store is at a revision. */
async function start(revision: number, proxyTo: () => string | null) {
  const services = startSingle();
  const call = { caller: TRUSTED, timeoutMs: null };
  await services.service.maintenance.compact({ revision, raise: true }, call);
  return await serve(services, proxyTo);
}

needs(
  NODE_NEEDS,
  "kv connect: requests go to the leader while the node can't serve them",
  async () => {
    let target: string | null = null;
    await using follower = await start(10, () => target);
    await using leader = await start(20, () => target);
    const wire = await Wire.open(follower.url, "development");
    const versionstamp = async () => {
      const { message, text } = await wire.call("atomic_write", WRITE);
      return [message["versionstamp"], text];
    };
    const stampOf = (revision: number) =>
      Buffer.from([0, 0, 0, 0, 0, 0, 0, revision, 0, 0]).toString("base64");
    assertEquals(await versionstamp(), [stampOf(11), ""]);
    // Both nodes point to the leader, which must serve the request and not pass it on.
    target = leader.address;
    assertEquals(await versionstamp(), [stampOf(21), ""]);
    const { headers } = wire;
    const url = `${follower.url}/v2/watch`;
    const { body } = await fetch(url, { method: "POST", headers });
    const frames = body!.getReader();
    assertGreater((await frames.read()).value?.length ?? 0, 0);
    await frames.cancel();

    // Only nodes may use this port: the leader checks the token, and refuses browsers.
    const post = async (headers: Record<string, string>) => {
      const url = `http://${leader.address}/v2/atomic_write`;
      const response = await fetch(url, { method: "POST", headers });
      await response.body?.cancel();
      return response.status;
    };
    assertEquals(await post(wire.headers), 404);
    assertEquals(await post({ "dkv-relayed": "1" }), 401);
    const origin = `http://${leader.address}`;
    assertEquals(
      await post({ ...wire.headers, "dkv-relayed": "1", origin }),
      404,
    );
    // Certainly not applied, so the client may send it again.
    target = "127.0.0.1:1";
    assertEquals((await wire.call("atomic_write", WRITE)).status, 503);
  },
);
