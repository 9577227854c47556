/** A record has the right form after whatever has moved it, because it carries its version. */

import { assert, assertEquals, assertMatch, assertThrows } from "@std/assert";
import { z } from "zod";
import { hasCode } from "../../../base/errors.ts";
import { type Client, MigrationError } from "../../../client/client.ts";
import { History } from "../../../client/history.ts";
import { CommandLine } from "../../cli/command_line.ts";
import { SEED } from "../../harness/seed.ts";
import { Random } from "../../sim/random.ts";
import { clientSteps, create, type Layout, rejectsWith } from "../helpers.ts";

/** `euros` is the true price, as text that no upgrade touches. Every form of `price` is valid. */
const Fare = z.object({ price: z.number(), euros: z.string() });
type Fare = z.output<typeof Fare>;
const toCents = (old: Fare) => ({ ...old, price: 100 * old.price });
const toMills = (old: Fare) => ({ ...old, price: 10 * old.price });
/** What a euro is in each release. */
const UNITS = [1, 100, 1000];

const KEYS = [..."abcd"];
const [STORIES, STEPS] = [8, 45];

/** Random steps in one tenant, by two neighbouring releases at a time and by an operator. */
class Story {
  readonly #kv: Client;
  readonly #layout: Layout;
  readonly #tenant: string;
  readonly #random: Random;
  readonly #revisions: number[] = [];
  readonly #exports: string[] = [];
  /** The steps that have succeeded, and "refused" for a read of a newer record. */
  readonly seen = new Set<string>();

  constructor(
    kv: Client,
    { layout, tenant }: { layout: Layout; tenant: string },
  ) {
    this.#kv = kv;
    this.#layout = layout;
    this.#tenant = tenant;
    this.#random = new Random(SEED, tenant);
  }

  async run(): Promise<void> {
    for (const key of KEYS) await this.#put(key, 0);
    for (let at = 0; at < STEPS; at++) {
      // Releases 0 and 1, then 1 and 2, and then a rollback to any two.
      const older = [0, 1, this.#random.below(2)][Math.floor(3 * at / STEPS)]!;
      const steps = this.#stepsOf(older + this.#random.below(2));
      const [name, step] = this.#random.pick(Object.entries(steps));
      await step().then(() => this.seen.add(name), (error) => {
        const cause = error instanceof MigrationError ? error.cause : error;
        if (!hasCode(cause, "UNDO_REFUSED") && !isFromNewerRelease(cause)) {
          throw error;
        }
      });
      await this.#check(`${this.#tenant}, step ${at} (${name}), SEED=${SEED}`);
    }
  }

  #faresOf(release: number) {
    const upgrades = [toCents, toMills].slice(0, release);
    return this.#kv.tenants.collection("fare/", Fare, { upgrades }).of(
      this.#tenant,
    );
  }

  async #put(key: string, release: number): Promise<void> {
    const euros = this.#random.between(1, 9);
    const fare = { price: euros * UNITS[release]!, euros: `${euros}` };
    this.#revisions.push(
      (await this.#faresOf(release).put(key, fare)).revision,
    );
  }

  #stepsOf(release: number): Record<string, () => Promise<unknown>> {
    const random = this.#random, fares = this.#faresOf(release);
    const [key, other] = random.sample(KEYS, 2) as [string, string];
    const history = new History(this.#kv), prefix = `${this.#tenant}/`;
    const raise = (old: Fare | null) => ({
      price: (old?.price ?? 0) + UNITS[release]!,
      euros: `${Number(old?.euros ?? 0) + 1}`,
    });
    const note = ({ revision }: { revision?: number | undefined }) =>
      revision && this.#revisions.push(revision);
    return {
      put: () => this.#put(key, release),
      update: () =>
        fares.update(key, raise, { returnRevision: true }).then(note),
      copy: () =>
        this.#kv.transaction(async (tx) => {
          await fares.in(tx).put(other, await fares.in(tx).update(key, raise));
        }, { returnRevision: true }).then(note),
      delete: () => fares.delete(key).then(note),
      migrate: () =>
        fares.migrate(undefined, { limit: random.between(1, KEYS.length) }),
      revert: () =>
        history.diff({ prefix, since: random.pick(this.#revisions) })
          .then((diff) => diff.revert()),
      undo: () =>
        history.undo({
          prefix,
          revision: random.pick(this.#revisions.slice(-3)),
        }),
      erase: async () => {
        await this.#kv.tenants.erase(this.#tenant);
        await this.#kv.tenants.reopen(this.#tenant);
      },
      export: () => this.#export(),
      import: async () => {
        if (this.#exports.length === 0) await this.#export();
        await this.#dkv(`import '${random.pick(this.#exports)}'`);
      },
    };
  }

  async #export(): Promise<void> {
    // The export of no keys fails.
    if (await this.#faresOf(0).count() === 0) await this.#put("a", 0);
    const { cluster, database } = this.#layout;
    const file = cluster.path(
      `${database}-${this.#tenant}-${this.#exports.length}.jsonl`,
    );
    await this.#dkv(`export ${this.#tenant}/ --file '${file}'`);
    this.#exports.push(file);
  }

  async #dkv(line: string): Promise<void> {
    const { cluster, database } = this.#layout;
    const { code, err } = await new CommandLine(cluster).run(
      `${line} --database ${database}`,
    );
    assertEquals(code, 0, err);
  }

  /** Each release reads the true price, and is refused only where a newer release has written. */
  async #check(where: string): Promise<void> {
    await Promise.all(UNITS.map(async (unit, release) => {
      const fares = this.#faresOf(release);
      for await (const record of fares.list()) {
        if (record.error === undefined) {
          const { euros } = record.value;
          assertEquals(
            record.value,
            { price: unit * Number(euros), euros },
            where,
          );
        } else {
          const { price, euros } = (await fares.raw.get(record.key))!.json<
            Fare
          >();
          assert(
            isFromNewerRelease(record.error) && price > unit * Number(euros),
            where,
          );
          this.seen.add("refused");
        }
      }
    }));
  }
}

function isFromNewerRelease(error: unknown): boolean {
  return hasCode(error, "VALUE_INVALID") && /newer release/.test(`${error}`);
}

clientSteps("upgrades", {
  "no read has a wrong price, among three releases, reverts, undos, erases, exports and imports":
    async (_, cluster) => {
      const layout = { cluster, database: "stories" };
      await using kv = await create(cluster, layout.database, { shards: 2 });
      const stories = Array.from(
        { length: STORIES },
        (_, at) => new Story(kv, { layout, tenant: `t${at}` }),
      );
      for (const story of stories) await story.run();
      assertEquals(
        [...new Set(stories.flatMap(({ seen }) => [...seen]))].sort().join(),
        "copy,delete,erase,export,import,migrate,put,refused,revert,undo,update",
      );
    },

  async "every kind of read upgrades, and a migration updates an index"(kv) {
    const fares = kv.collection("fare/", Fare, {
      upgrades: [toCents],
      indexes: { euros: { unique: true }, price: {} },
    });
    await using watch = fares.watch();
    await watch.started();
    await fares.raw.put("a", '{"price":2,"euros":"2"}');
    using mirror = await fares.mirror();
    const reads = [
      (await watch.next()).value?.value,
      mirror.get("a"),
      await fares.get("a"),
      ...await fares.getMany(["a"]),
      (await fares.page()).entries[0]?.value,
      await fares.by("euros").get("2"),
      await kv.transaction((tx) => fares.in(tx).by("euros").get("2")),
    ];
    assertEquals(reads, reads.map(() => ({ price: 200, euros: "2" })));
    await rejectsWith("INDEX_STALE", fares.by("price").page({ equals: 2 }));
    assertEquals((await fares.migrate()).rewritten, 1);
    assertEquals(await fares.by("price").count({ equals: 200 }), 1);
    assertEquals((await fares.migrate()).rewritten, 0);
  },

  async "every kind of write stores the version"(kv) {
    const fares = kv.collection("fare/", undefined, { upgrades: [toCents] });
    await fares.put("a", {});
    await fares.putIfAbsent("b", {});
    await fares.update("c", () => ({}));
    await kv.transaction(async (tx) => {
      await fares.in(tx).put("d", {});
      await fares.in(tx).putIfAbsent("e", {});
      await fares.in(tx).update("f", () => ({}));
    });
    assertEquals(
      await Array.fromAsync(kv.list(), (entry) => entry.text()),
      Array(6).fill('{"$v":1}'),
    );
  },

  async "an error has the whole key, and says if an update has found no record"(
    kv,
  ) {
    const Article = z.object({
      title: z.string(),
      body: z.string(),
      likes: z.number(),
    });
    const articles = kv.tenants.collection("article/", Article).of("zoë");
    await articles.raw.put("a", "{}");
    const invalid = await rejectsWith("VALUE_INVALID", articles.get("a"));
    assertMatch(invalid.message, /"zoë\/article\/a".*title.*body.*likes/);
    assertEquals(invalid.key, "a");
    const like = (old: z.output<typeof Article> | null) => ({
      ...old!,
      likes: 1,
    });
    for (
      const update of [
        () => articles.update("b", like),
        () => kv.transaction((tx) => articles.in(tx).update("b", like)),
      ]
    ) {
      const { message } = await rejectsWith("VALUE_INVALID", update());
      assertMatch(message, /"zoë\/article\/b" doesn't exist(?!.*body)/);
    }
  },

  "upgrades must be an array of functions"(kv) {
    for (const owner of [kv, kv.tenants]) {
      for (const upgrades of [toCents, [toCents, undefined]] as never[]) {
        assertThrows(
          () => owner.collection("fare/", Fare, { upgrades }),
          TypeError,
          "upgrades",
        );
      }
    }
    return Promise.resolve();
  },
});
