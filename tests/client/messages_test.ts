import type { Field } from "../../base/proto_codec.ts";
import { schemaOf, withBigintLeases } from "../../base/proto_schema.ts";
import PROTO from "../../proto/kvstore.proto" with { type: "text" };
import { assertGoldenJson } from "../harness/golden_json.ts";
import { needs } from "../harness/needs.ts";

/** The client gets only these messages and their parts, to stay small. */
const MESSAGES = [
  ...[
    "Count",
    "TimeToLive",
    "TransferLeadership",
    "LogIn",
    "ChangeUsers",
    "ListUsers",
  ]
    .flatMap((call) => [`${call}Request`, `${call}Response`]),
  ...["ListRequest", "WatchRequest", "GrantRequest", "CompactRequest"],
  ...["ChangeDatabasesRequest", "ListDatabasesResponse", "StatusResponse"],
  ...["KeepAliveResponse", "WatchCreated"],
];

needs(
  ["read", "write", "env"],
  "messages: messages.json matches kvstore.proto",
  () => {
    const all = schemaOf(PROTO, withBigintLeases);
    const used: Record<string, readonly Field[]> = {};
    const add = (type: Field[2]) => {
      if (typeof type !== "string" || all[type] === undefined) return;
      used[type] = all[type];
      for (const [, , part] of all[type]) add(part);
    };
    MESSAGES.forEach(add);
    assertGoldenJson("client/messages.json", used);
  },
);
