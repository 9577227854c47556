/** The code under test. */

import type { Client } from "dkv";

/** Reserves a seat. Returns false if it is taken. */
export async function reserve(
  kv: Client,
  seat: string,
  visitor: string,
): Promise<boolean> {
  return await kv.putIfAbsent(`seats/${seat}`, visitor);
}
