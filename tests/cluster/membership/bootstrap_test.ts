/** A starting node with scripted answers. `bootstrap_e2e_test.ts` has real nodes. */

import { assertStringIncludes } from "@std/assert";
import { parseConfig } from "../../../base/config.ts";
import { DkvError } from "../../../base/errors.ts";
import { SYSTEM_CLOCK } from "../../../base/time/clock.ts";
import { Bootstrap } from "../../../cluster/membership/bootstrap.ts";
import { helloOf } from "../../../cluster/membership/hello.ts";
import { withDigest } from "../../../cluster/peer/handshake.ts";
import { KnownMembers, newIdentity } from "../../../cluster/peer/identity.ts";
import type { Question } from "../../../cluster/peer/questions.ts";
import { ManualJsonDisk } from "../../base/files/manual_json_disk.ts";

const IDS = ["node1", "node2"];

const identityOf = (nodeId: string) =>
  newIdentity({ cluster: "c", founders: IDS, nodeId }, nodeId);

Deno.test("bootstrap: the check of a hello can expose an older copy", () => {
  const nodes = IDS.map((id, at) => ({ id, address: `127.0.0.1:${at + 1}` }));
  const config = parseConfig(JSON.stringify({ cluster: "c", nodes }), "test");
  const questions: Question[] = [];
  const bootstrap = new Bootstrap({
    config,
    identity: () => identityOf("node1"),
    absent: [],
    known: new KnownMembers("node1", new ManualJsonDisk()),
    clock: SYSTEM_CLOCK,
    ask: (_to, question) => questions.push(question),
    data: () => null,
    onData() {},
    onWaiting() {},
    log() {},
  });
  let failure: unknown;
  bootstrap.decide({ resolve() {}, reject: (error) => failure = error });

  // node2 starts too late for the first question, and asks node1, which checks that hello.
  const hello = helloOf(null, { config, identity: identityOf("node2") });
  bootstrap.answer({ hello, timeoutMs: 1000, respond() {} });
  const [first, check] = questions;
  check!.respond({
    hello: withDigest(hello),
    founders: [],
    members: IDS,
    learners: [],
    configurationIndex: 0,
    hasLeader: false,
    joinRefusal: "",
    position: 10,
  });
  first!.respond(new DkvError("UNREACHABLE", "no response"));
  bootstrap.stop();
  assertStringIncludes(String(failure), "older copy");
});
