/** What differs when the client uses `fetch`, on one real node. */

import { assertEquals } from "@std/assert";
import { connect } from "../../client/client.ts";
import { FetchChannel } from "../../client/fetch_channel.ts";
import { KEY_VALUE_GRANT } from "../../proto/generated/kvstore_client.ts";
import { clientSteps, rejectsWith } from "./helpers.ts";

clientSteps("fetch", {
  async "a mirror is confirmed, also after writes of other keys"(kv, cluster) {
    await using web = await connect(`http://${cluster.addresses[0]}`);
    using mirror = await web.mirror("f/", { staleMsMax: 600_000 });
    for (const value of ["1", "2", "3"]) {
      if (value !== "1") await kv.put("other", value);
      await Promise.all([web.put("f/a", value), web.put("other", value)]);
      assertEquals([mirror.get("a")?.text(), mirror.isStale], [value, false]);
    }
  },

  async "a node of another cluster says so"(_, cluster) {
    const connecting = { tls: null, token: "", cluster: { id: "another" } };
    const channel = new FetchChannel(cluster.addresses[0]!, { connecting });
    const refused = new Promise((onMessage, onEnd) =>
      channel.call(KEY_VALUE_GRANT, { onMessage, onEnd }, { database: "" })
        .send(new Uint8Array(0))
    );
    await rejectsWith("WRONG_CLUSTER", refused);
  },

  async "no option for TLS is ignored"(_, { addresses: [address] }) {
    for (
      const [scheme, tls] of [["http", true], ["https", {
        servername: "a",
      }]] as const
    ) {
      const connecting = connect(`${scheme}://${address}`, { tls, lazy: true });
      await rejectsWith("CONFIG_INVALID", connecting);
    }
  },
});
