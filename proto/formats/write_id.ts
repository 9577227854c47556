/**
 * A write id as the metadata of a gRPC call, by which the store recognizes a retry:
 * `CLIENT/SEQUENCE/DONE_BELOW`, such as `c0ffee/7/5`. A client that has given up writes appends
 * their number, as in `;given-up=2`. The log index `since` comes last, as in `;since=81`.
 *
 * The client has the result of each write below `DONE_BELOW`, or has given that write up. `since`
 * is a log index that was applied before the write's first attempt. The message `WriteId` in
 * `proto/kvstore.proto` explains what the store does with each field.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { fromHex, toHex } from "../../base/encoding/hex.ts";
import { toLatin1 } from "../../base/encoding/latin1.ts";

export const WRITE_ID_HEADER = "dkv-write-id";

interface WriteId<Client> {
  readonly client: Client;
  readonly sequence: number;
  readonly doneBelow: number;
  readonly givenUp?: number | undefined;
  readonly since?: number | undefined;
}

export function formatWriteId(id: WriteId<Uint8Array>): string {
  const givenUp = id.givenUp ? `;given-up=${id.givenUp}` : "";
  const since = id.since === undefined ? "" : `;since=${id.since}`;
  return `${toHex(id.client)}/${id.sequence}/${id.doneBelow}${givenUp}${since}`;
}

/**
 * Parses the metadata. The `client` of the result has the bytes of the id as a Latin-1 string.
 *
 * @throws {DkvError} MALFORMED
 */
export function parseWriteId(text: string): WriteId<string> {
  const [, hex, sequence, doneBelow, givenUp, since] =
    /^((?:[\da-f]{2})+)\/(\d+)\/(\d+)(?:;given-up=(\d+))?(?:;since=(\d+))?$/
      .exec(text) ?? [];
  if (hex === undefined) {
    const expected = "CLIENT/SEQUENCE/DONE_BELOW, with the client in hex";
    throw new DkvError("MALFORMED", `${WRITE_ID_HEADER} must be ${expected}`);
  }
  return {
    client: toLatin1(fromHex(hex)),
    sequence: Number(sequence),
    doneBelow: Number(doneBelow),
    givenUp: givenUp === undefined ? undefined : Number(givenUp),
    since: since === undefined ? undefined : Number(since),
  };
}
