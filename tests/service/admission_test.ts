import { assertEquals } from "@std/assert";
import type { Group } from "../../cluster/group/group.ts";
import { Admission } from "../../service/admission.ts";
import type { AtomicFunction } from "../../store/operations/atomic_op.ts";
import { TRUSTED } from "../../store/caller.ts";
import type { TransactRequest } from "../../store/command.ts";

function nested(name: AtomicFunction): TransactRequest {
  const put = {
    type: "atomic",
    key: "k",
    function: name,
    encoding: "decimal",
    operand: new Uint8Array(),
    lease: null,
    returnPrevious: false,
  } as const;
  const inner = {
    type: "transact",
    compares: [],
    then: [put],
    else: [],
  } as const;
  return { ...inner, else: [inner] };
}

Deno.test("admission: no entry has the function touch while nodes of 0.1.0 may read it", () => {
  const options = {
    requestTimeoutMs: 1,
    isExposed: false,
    users: null,
    database: "default",
    catalogue: () => {
      throw new Error("Not needed for default");
    },
  };
  for (const [clusterVersion, name] of [[1, "keep"], [2, "touch"]] as const) {
    const admission = new Admission({ clusterVersion } as Group, options);
    assertEquals(
      admission.withPermissions(nested("touch"), TRUSTED),
      nested(name),
    );
  }
});
