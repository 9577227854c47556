/**
 * A running digest of all changes that a replica has applied. Replicas that have applied the same
 * log entries have the same digest; after a divergence the digests stay different. It isn't
 * cryptographic: clients could choose keys and values that collide.
 *
 * Nodes report a difference as lost data (`cluster/group/state_check.ts`), and continue from the
 * digest on their disk. So every version of dkv must compute the same digest for the same entries.
 *
 * @module
 */

import { crc32 } from "node:zlib";

/** The high half has 21 bits, so that the digest is a safe integer. */
const HIGH_MASK = (1 << 21) - 1;
const TWO_32 = 2 ** 32;

/** The numbers that tell the kinds of changes apart. Keep them distinct, and never change one. */
const TAGS = {
  leaseGrant: 1,
  leaseRenewal: 2,
  leaseEnd: 3,
  compaction: 4,
  clusterId: 5,
  user: 6,
  role: 7,
  tokenSecret: 8,
  database: 9,
  group: 10,
  drainingNode: 11,
  alarm: 12,
  restoreBegin: 20,
  restoreLoad: 21,
  restoreEnd: 22,
  ttlRenewal: 30,
  messageHead: 40,
  messageBody: 41,
  messageNote: 42,
  messageRemoval: 43,
  queueState: 44,
  queueRemoval: 45,
  queuesCleared: 46,
  split: 60,
  trimStep: 61,
} as const;

type Tag = keyof typeof TAGS;

/** Mixes 32-bit words into two halves, like MurmurHash3. */
export class Digest {
  #low: number;
  #high: number;

  /** Continues from a value that {@linkcode Digest.seal} returned. */
  constructor(sealed: number) {
    this.#low = sealed % TWO_32 | 0;
    this.#high = Math.floor(sealed / TWO_32);
  }

  /**
   * Returns the digest as a safe integer, which the store commits with its state. It also forgets
   * the bits that don't fit into that integer, so that a replica that restarts from the integer
   * computes the same digests as a replica that keeps running.
   */
  seal(): number {
    this.#high &= HIGH_MASK;
    return this.#high * TWO_32 + (this.#low >>> 0);
  }

  /** Begins a change of this kind. */
  tag(kind: Tag): void {
    this.#word(TAGS[kind]);
  }

  /** Adds a safe integer. */
  number(value: number): void {
    this.#word(value | 0);
    // Most numbers are small, so the high half is only added if it isn't 0.
    if (value > 0xffffffff || value < 0) this.#word(Math.floor(value / TWO_32));
  }

  /** Adds all 64 bits. */
  bigint(value: bigint): void {
    this.#word(Number(BigInt.asIntN(32, value)));
    this.#word(Number(BigInt.asIntN(32, value >> 32n)));
  }

  /** Adds a latin1 string and its length. */
  text(value: string): void {
    const length = value.length;
    this.#word(length);
    let at = 0;
    for (; at + 4 <= length; at += 4) {
      this.#word(
        value.charCodeAt(at) | value.charCodeAt(at + 1) << 8 |
          value.charCodeAt(at + 2) << 16 | value.charCodeAt(at + 3) << 24,
      );
    }
    for (; at < length; at++) this.#word(value.charCodeAt(at));
  }

  /**
   * Adds the length and the CRC-32 of some bytes. Adding large values word by word took a tenth of
   * the processor time of a node.
   */
  bytes(value: Uint8Array): void {
    this.#word(value.length);
    this.#word(value.length === 0 ? 0 : crc32(value));
  }

  /** Adds a change of a user, a role, a database or a group. Without `data`, its row is removed. */
  row(kind: Tag, { name, data }: { name: string; data?: Uint8Array }): void {
    this.tag(kind);
    this.text(name);
    this.number(data === undefined ? 0 : 1);
    if (data !== undefined) this.bytes(data);
  }

  #word(word: number): void {
    let mixed = Math.imul(word, 0xcc9e2d51);
    mixed = Math.imul(mixed << 15 | mixed >>> 17, 0x1b873593);
    let low = this.#low ^ mixed;
    low = low << 13 | low >>> 19;
    this.#low = Math.imul(low, 5) + 0xe6546b64 | 0;
    const high = this.#high ^ word;
    this.#high = Math.imul(high << 7 | high >>> 25, 0x9e3779b1) ^ low;
  }
}
