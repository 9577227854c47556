import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import type { Database, GroupPlacement } from "../../store/catalogue.ts";
import { decodeRow, RECORDS } from "../../store/records.ts";
import type { Permission } from "../../store/user_change.ts";
import type { User } from "../../store/users.ts";

/** Rows as released versions write them. The digest of the state includes these bytes. */
const ROWS: [name: string, hex: string, row: object][] = [
  [
    "User",
    "0a0270ff1201721803220a0a0174120165180120012a0164",
    {
      password: "p\xff",
      roles: ["r"],
      credential: 3,
      database: "d",
      databaseAccess: {
        tokenDigest: "t",
        database: "e",
        isReadOnly: true,
        isInCatalogue: true,
      },
    } satisfies Required<User>,
  ],
  ["Role", "0a0b08021201611a0162220164", {
    permissions: [{
      access: "readWrite",
      key: "a",
      rangeEnd: "b",
      database: "d",
    }] satisfies Required<Permission>[],
  }],
  [
    "Database",
    "0a02673110011a060801100218032003",
    {
      groups: ["g1"],
      isSharded: true,
      replicas: 3,
      quota: { bytes: 1, keys: 2, requestsPerSecond: 3 },
    } satisfies Omit<Database, "name">,
  ],
  [
    "GroupPlacement",
    "0a016412090a036e2f31120268311a090a036e2f321202683222090a036e2f3312026833280432036e2f32",
    {
      database: "d",
      founders: [{ id: "n/1", host: "h1" }],
      replicas: [{ id: "n/2", host: "h2" }],
      former: [{ id: "n/3", host: "h3" }],
      epoch: 4,
      incoming: "n/2",
    } satisfies Omit<GroupPlacement, "id">,
  ],
];

Deno.test("records: rows keep their bytes, and every property has a field", () => {
  for (const [name, hex, row] of ROWS) {
    assertEquals(RECORDS.encode(name, row).toHex(), hex);
    assertEquals(decodeRow(name, Uint8Array.fromHex(hex)), row);
  }
});

Deno.test("records: unknown fields and values are rejected at any depth", () => {
  const roles = {
    "an unknown field": "7801",
    "an unknown field of a permission": "0a027801",
    "an unknown access": "0a020803",
    "a key with the wire type of a number": "0a021000",
  };
  for (const [what, hex] of Object.entries(roles)) {
    const decode = () => decodeRow("Role", Uint8Array.fromHex(hex));
    assertEquals(assertThrows(decode, DkvError, "", what).code, "DATA_CORRUPT");
  }
});

Deno.test("records: a value of the wrong type is not written as an empty one", () => {
  assertThrows(() => RECORDS.encode("User", { password: 1234 }), TypeError);
});
