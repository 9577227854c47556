/** Dependencies whose older versions have known vulnerabilities. */

import { assert } from "@std/assert";
import { needs, ROOT } from "../harness/needs.ts";

const LOCK_FILES = [
  "deno.lock",
  "scripts/bench/deno.lock",
  "tests/projects/etcd3/deno.lock",
];
/** Before 7.6.1, a message could exhaust the stack or change prototypes (CVE-2026-44289). */
const PROTOBUFJS_MIN = [7, 6, 1];

needs(
  ["read"],
  "locked versions: protobufjs has no known vulnerability",
  () => {
    for (const file of LOCK_FILES) {
      const { npm } = JSON.parse(Deno.readTextFileSync(`${ROOT}${file}`));
      const found = Object.keys(npm).filter((name) =>
        name.startsWith("protobufjs@")
      );
      assert(found.length > 0, file);
      for (const name of found) {
        const version = name.split("@")[1]!.split(".").map(Number);
        const at = PROTOBUFJS_MIN.findIndex((part, at) => part !== version[at]);
        assert(
          at === -1 || version[at]! > PROTOBUFJS_MIN[at]!,
          `${file}: ${name}`,
        );
      }
    }
  },
);
