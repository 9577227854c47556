/**
 * Transactions with a query, beside writers whose records lack the indexed field.
 *
 * @module
 */

import type { Keyspace, StandardSchema } from "../../../client/client.ts";

/**
 * Runs 100 transactions beside four writers that never pause, and returns how many have committed.
 * The schema must accept a record that has only an `email`.
 */
export async function commitsBesideWriters(
  kv: Keyspace,
  schema: StandardSchema,
): Promise<number> {
  const users = kv.collection(
    "user/",
    schema as StandardSchema<{ email: string; phone?: string }>,
    { indexes: { phone: { unique: true } } },
  );
  let isDone = false, commits = 0;
  const writers = [..."abcd"].map(async (email) => {
    while (!isDone) await users.put(email, { email });
  });
  try {
    for (; commits < 100; commits++) {
      await kv.transaction(async (tx) => {
        const count = await users.in(tx).by("phone").count({ equals: "1" });
        await users.in(tx).put("last", { email: `${count}` });
      });
    }
  } finally {
    isDone = true;
    await Promise.all(writers);
  }
  return commits;
}
