/** The table of `dkv status`, and the message if no node responds. */

import { assertEquals } from "@std/assert";
import { setColorEnabled } from "@std/fmt/colors";
import { statusTable } from "../../cli/commands/status.ts";
import { noResponseText } from "../../cli/connection.ts";
import { DEFAULT_ENDPOINTS } from "../../client/addresses.ts";

Deno.test("status: lag is counted from the highest index", () => {
  setColorEnabled(false);
  const members = [{
    memberId: "1",
    nodeId: "node3",
    address: "c:1",
    suffrage: "voter",
    matchIndex: 0,
    progress: "",
    connected: false,
  }];
  const status = (nodeId: string, appliedIndex: number) => ({
    nodeId,
    appliedIndex,
    cluster: "x",
    role: appliedIndex === 9 ? "leader" : "follower",
    leader: "node1",
    term: 4,
    revision: 3,
    shards: 0,
    weakestShard: "",
    isReplicated: false,
    diskWarning: "",
    clusterVersion: 2,
    clusterVersionMax: 2,
    spareReplicas: 0,
    proxies: false,
    database: "",
    compactRevision: 0,
    commitIndex: appliedIndex + 1,
    firstIndex: 1,
    lastIndex: 10,
    stateHash: "abc",
    keys: 2,
    diskBytes: 1024,
    version: "1.2.3",
    uptimeMs: 5,
    writeRefusal: appliedIndex === 9 ? "" : "full",
    notReady: appliedIndex === 9 ? "" : "full",
    warning: "",
    certificateWarning: nodeId === "node1" ? "The certificate expires" : "",
    members,
  });
  assertEquals(
    statusTable([
      { address: "a:1", status: status("node1", 9) },
      { address: "b:1", status: status("node2", 4) },
      { address: "c:1", error: "waiting for another node" },
      { address: "d:1", error: "unreachable" },
    ]),
    [
      "no majority: node3 is waiting, as explained below",
      "NODE   ADDRESS  ROLE      LAG  REVISION  KEYS  SIZE   VERSION",
      "node1  a:1      leader    1    3         2     1 kiB  1.2.3",
      "node2  b:1      follower  6    3         2     1 kiB  1.2.3",
      "node3  c:1      waiting for another node",
      "?      d:1      unreachable",
      "The certificate expires",
    ],
  );
  setColorEnabled(true);
});

Deno.test("status: without a cluster, the message says how to start one", () => {
  assertEquals(
    noResponseText(DEFAULT_ENDPOINTS.split(",")),
    "No node responds at 127.0.0.1:50051, 127.0.0.1:50052, 127.0.0.1:50053. Start a cluster with: deno task cluster",
  );
  assertEquals(
    noResponseText(["db:1"], "Cannot reach db:1: getaddrinfo ENOTFOUND db"),
    "No node responds at db:1 (getaddrinfo ENOTFOUND db). Check the addresses, and that the nodes are running",
  );
  assertEquals(
    noResponseText(
      ["db:1", "db:2"],
      "Cannot reach any of db:1, db:2: Cannot reach db:2: the certificate of the node has expired, or is from an unknown authority",
    ),
    "Cannot connect to db:1, db:2: the certificate of the node has expired, or is from an unknown authority. Renew it with dkv certs renew, or pass the folder with your certificate as --certs",
  );
  assertEquals(
    noResponseText(["db:1"], "Cannot reach db:1: the node doesn't use TLS"),
    "Cannot connect to db:1: the node doesn't use TLS. Restart it with its certificate",
  );
});
