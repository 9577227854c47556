/**
 * Nodes that are listed by name, with the system's real resolver. `slow_names.ts` has the checks.
 */

import { CLUSTER_NEEDS, needs, tempDir } from "../../harness/needs.ts";
import { outcomeOf, outputOf } from "../../harness/outcome.ts";

const NAMESPACES = [
  "--net",
  "--mount",
  "--pid",
  "--fork",
  "--kill-child",
  "--mount-proc",
];

/** The first name server never answers, so each look-up takes 5 seconds. */
const SET_UP = `
ip link set lo up
printf 'nameserver 127.0.0.2\\nnameserver 127.0.0.3\\n' >"$0/resolv.conf"
echo 'hosts: files dns' >"$0/nsswitch.conf"
for name in resolv.conf nsswitch.conf; do mount --bind "$0/$name" /etc/$name; done
exec "$1" run -qA --cached-only --lock --frozen tests/cluster/peer/slow_names.ts "$0"
`;

needs(
  [...CLUSTER_NEEDS, "mount"],
  "names: a name server is down",
  async (t) => {
    const unshare = { command: "unshare" };
    const { success } = await outcomeOf([...NAMESPACES, "ip", "link"], unshare);
    await using dir = await tempDir();
    const name = "a cluster starts, and a client connects";
    await t.step({
      name: success ? name : `${name} (ignored: needs root and ip)`,
      ignore: !success,
      async fn() {
        await outputOf([
          ...NAMESPACES,
          "sh",
          "-ec",
          SET_UP,
          dir.path,
          Deno.execPath(),
        ], unshare);
      },
    });
  },
);
