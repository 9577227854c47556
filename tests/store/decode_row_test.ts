import { assertEquals, assertThrows } from "@std/assert";
import {
  encode,
  type Reader,
  type Writer,
} from "../../base/encoding/protobuf.ts";
import { DkvError } from "../../base/errors.ts";
import * as entry from "../../proto/generated/entry.ts";
import { decodeRow } from "../../store/decode_row.ts";

Deno.test("decode_row: the rows in backups keep their bytes", () => {
  const check = <Row>(
    [read, write]: [
      (reader: Reader) => Row,
      (writer: Writer, row: Row) => void,
    ],
    hex: string,
    row: Row,
  ) => {
    assertEquals(encode(write, row).toHex(), hex);
    assertEquals(
      encode(write, decodeRow(read, Uint8Array.fromHex(hex))).toHex(),
      hex,
    );
  };
  const databaseAccess = {
    tokenDigest: "t",
    database: "e",
    isReadOnly: true,
    isInCatalogue: true,
  };
  check(
    [entry.readUser, entry.writeUser],
    "0a0270ff1201721803220a0a0174120165180120012a0164",
    {
      password: "p\xff",
      roles: ["r"],
      credential: 3,
      database: "d",
      databaseAccess,
    },
  );
  check([entry.readRole, entry.writeRole], "0a0b08021201611a0162220164", {
    permissions: [{
      access: "readWrite",
      key: "a",
      rangeEnd: "b",
      database: "d",
    }],
  });
  check(
    [entry.readStoredDatabase, entry.writeStoredDatabase],
    "0a02673110011a060801100218032003",
    {
      groups: ["g1"],
      isSharded: true,
      replicas: 3,
      quota: { bytes: 1, keys: 2, requestsPerSecond: 3 },
    },
  );
  check(
    [entry.readStoredPlacement, entry.writeStoredPlacement],
    "0a016412090a036e2f31120268311a090a036e2f321202683222090a036e2f33120268332804",
    {
      database: "d",
      founders: [{ id: "n/1", host: "h1" }],
      replicas: [{ id: "n/2", host: "h2" }],
      former: [{ id: "n/3", host: "h3" }],
      epoch: 4,
      incoming: "",
    },
  );
});

Deno.test("decode_row: unknown fields and values are rejected at any depth", () => {
  const roles = {
    "an unknown field": "7801",
    "an unknown field of a permission": "0a027801",
    "an unknown access": "0a020803",
    "a key with the wire type of a number": "0a021000",
  };
  for (const [what, hex] of Object.entries(roles)) {
    const decode = () => decodeRow(entry.readRole, Uint8Array.fromHex(hex));
    assertEquals(assertThrows(decode, DkvError, "", what).code, "DATA_CORRUPT");
  }
});
