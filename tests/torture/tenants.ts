/**
 * Sends the jobs of `jobs.ts` through a queue for all tenants, while splits separate the tenants.
 * Each job commits with a member, whose email is unique within its tenant by a declared index. All
 * tenants use the same emails, and every second member of a tenant repeats an earlier email.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { hasCode } from "../../base/errors.ts";
import type { Client } from "../../client/client.ts";
import type { JobRoute } from "./jobs.ts";

const QUEUE = "welcome";
const TENANTS = Array.from({ length: 24 }, (_, at) => `tenant${at}`);

const tenantOf = (job: number) => TENANTS[job % TENANTS.length]!;

/** A repeated email is half as old as the run, so splits come between its two uses. */
function emailOf(job: number): string {
  const turn = Math.floor(job / TENANTS.length);
  return `${turn % 2 === 0 ? turn : 2 * Math.floor(turn / 4)}@example.com`;
}

export function allTenants({ tenants }: Client): JobRoute {
  const members = tenants.collection("member/", undefined, {
    indexes: { email: { unique: true } },
  });
  /** The jobs that the unique index has refused. */
  const duplicates: number[] = [];
  return {
    queue: tenants.queue(QUEUE),
    keyspaces: TENANTS.map((tenant) => tenants.of(tenant)),

    enqueue: (job, options) =>
      tenants.of(tenantOf(job)).transaction(async (tx) => {
        await members.of(tenantOf(job)).in(tx).put(`${job}`, {
          email: emailOf(job),
        });
        tx.enqueue(QUEUE, `${job}`, options);
      }).catch((error) => {
        if (hasCode(error, "UNIQUE_VIOLATION")) duplicates.push(job);
        throw error;
      }),

    async check(applied) {
      assert(applied.size > 0, "No tenant has a member");
      for (const tenant of TENANTS) {
        const isOwn = (job: number) => tenantOf(job) === tenant;
        const jobs = [...applied].filter(isOwn).sort();
        const collection = members.of(tenant);
        for (
          const records of [collection.list(), collection.by("email").list()]
        ) {
          const found = await Array.fromAsync(
            records,
            ({ key }) => Number(key),
          );
          assertEquals(found.sort(), jobs, `The members of ${tenant}`);
        }
        const emails = new Set(jobs.map(emailOf));
        assertEquals(emails.size, jobs.length, `The emails of ${tenant}`);
        const groundless = duplicates.filter((job) =>
          isOwn(job) && !emails.has(emailOf(job))
        );
        assertEquals(groundless, [], "Refused without a duplicate");
      }
    },
  };
}
