import type { StoreLimits } from "../../../store.ts";
import { assert, assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { Catalogue } from "../../../store/catalogue/catalogue.ts";
import type {
  CatalogueChange,
  SplitStep,
} from "../../../proto/generated/entry.ts";
import { Digest } from "../../../store/verification/digest.ts";
import { EMPTY_STATE } from "../../../store/rows.ts";
import { catalogueChanges, runs } from "../arbitrary.ts";
import { CatalogueModel, shownCatalogue } from "./catalogue_model.ts";
import { plain } from "../../harness/bytes.ts";
import { FakeRows, TEST_LIMITS } from "../fake_rows.ts";

const UNLIMITED = { bytes: 0, keys: 0, requestsPerSecond: 0 };

class Fixture {
  readonly rows = new FakeRows();
  readonly digest = new Digest(0);
  readonly state = { ...EMPTY_STATE };
  readonly limits: StoreLimits;
  catalogue: Catalogue;

  constructor(limits: Partial<StoreLimits> = {}) {
    this.limits = { ...TEST_LIMITS, ...limits };
    this.catalogue = new Catalogue(this);
  }

  /** Returns "ok" or the error code. */
  do(change: CatalogueChange): string {
    const result = this.catalogue.apply(change);
    if (result.type !== "error") return "ok";
    // Sessions store it as latin1, and it must not repeat a long name.
    assert(/^[ -~]{1,200}$/.test(result.message), result.message);
    return result.code;
  }

  reload(): void {
    this.catalogue = new Catalogue(this);
  }
}

function create(name: string, ...hosts: string[][]): CatalogueChange {
  const isSharded = hosts.length > 1;
  const quota = UNLIMITED;
  const shards = hosts.map((hosts) => ({ hosts }));
  return {
    type: "createDatabase",
    name,
    isSharded,
    replicas: 3,
    shards,
    quota,
  };
}

function place(group: string, hosts: string[], epoch = 99): CatalogueChange {
  return { type: "placeGroup", group, hosts, epoch };
}

function settle(group: string, members: string[], epoch = 99): CatalogueChange {
  return { type: "settleGroup", group, members, epoch };
}

function drain(node: string, isDraining = true): CatalogueChange {
  return { type: "drainNode", node, isDraining };
}

Deno.test("catalogue: a group changes one replica at a time", () => {
  for (
    const steps of [
      "a b, a b c, settle, a c, settle, c a",
      "a b c, refuse a d e, refuse a",
      "a, refuse a b c",
      // A move can be redirected and undone, and its target can be dropped.
      "a b c, a b d, a b e, a b c, a b d, a b",
      "a b c, a b d, refuse a e d, refuse a c d, refuse a d, refuse d a b",
      // A damaged replica that has left doesn't return in place of an intact one.
      "a b c, a b, refuse a c, refuse a b d",
      "a b, a b c, refuse a d c, refuse a b d, a b",
    ]
  ) {
    const fixture = new Fixture();
    const [first = [], ...others] = steps.split(", ").map((one) =>
      one.split(" ")
    );
    fixture.do(create("d", first));
    for (const words of others) {
      const ids = fixture.catalogue.group("g1")!.replicas.map(({ id }) => id);
      const hosts = words.filter((word) => word !== "refuse");
      assertEquals(
        fixture.do(
          words[0] === "settle" ? settle("g1", ids) : place("g1", hosts),
        ),
        words[0] === "refuse" ? "MEMBERSHIP_REFUSED" : "ok",
        `${words} in ${steps}`,
      );
    }
  }
});

Deno.test("catalogue: only members get replicas, but a host that has left keeps its own until they move", () => {
  const fixture = new Fixture();
  fixture.do(create("d", ["n1", "n2", "n3"]));
  fixture.state.hosts = ["n1", "n2", "n4/7f"];
  fixture.reload();
  assertEquals(fixture.do(create("e", ["n1"], ["n3"])), "MEMBERSHIP_REFUSED");
  assertEquals(
    fixture.do(place("g1", ["n1", "n2", "n4"])),
    "MEMBERSHIP_REFUSED",
  );
  assertEquals(fixture.do(place("g1", ["n2", "n1", "n3"])), "ok");
  assertEquals(fixture.do(place("g1", ["n2", "n1", "n4/7f"])), "ok");
  assertEquals(
    fixture.do(place("g1", ["n2", "n1", "n3"])),
    "MEMBERSHIP_REFUSED",
  );
});

Deno.test("catalogue: groups stay in the order of their creation", () => {
  const fixture = new Fixture({ groupsMax: 12, shardsMax: 12 });
  fixture.do(create("d", ...new Array<string[]>(12).fill(["n1"])));
  const ids = () => fixture.catalogue.groups().map(({ id }) => id);
  const expected = Array.from({ length: 12 }, (_, at) => `g${at + 1}`);
  assertEquals(ids(), expected);
  fixture.reload();
  assertEquals(ids(), expected);
  assertEquals(fixture.catalogue.database("d")?.groups, expected);
});

Deno.test("catalogue: the digest covers every field", () => {
  const quota = { ...UNLIMITED, bytes: 1 };
  const createWith = (part: object) => ({ ...create("a", ["n1"]), ...part });
  const changes: CatalogueChange[] = [
    create("a", ["n1"]),
    create("b", ["n1"]),
    create("a", ["n2"]),
    create("a", ["n1/7f"]),
    create("a", ["n1"], ["n1"]),
    createWith({ quota }),
    createWith({ isSharded: true }),
    createWith({ replicas: 2 }),
    { type: "setQuota", name: "default", quota },
    drain("n1"),
    drain("n2"),
  ];
  const digests = changes.map((change) => {
    const fixture = new Fixture();
    assertEquals(fixture.do(change), "ok");
    return fixture.digest.seal();
  });
  assertEquals(new Set(digests).size, changes.length);
});

Deno.test("catalogue: refuses hostile names, without an effect", () => {
  const fixture = new Fixture();
  const hash = fixture.digest.seal();
  const steps: [CatalogueChange, string][] = [
    [create("", ["n1"]), "DATABASE_INVALID"],
    [create("a".repeat(65), ["n1"]), "DATABASE_INVALID"],
    [create("\u{1f600}", ["n1"]), "DATABASE_INVALID"],
    [create("../d", ["n1"]), "DATABASE_INVALID"],
    [create("d", ["n1:50051/invited"]), "MEMBERSHIP_REFUSED"],
    [create("d", ["\u{1f600}"]), "MEMBERSHIP_REFUSED"],
    [
      { type: "deleteDatabase", name: "\u{1f600}".repeat(9999) },
      "DATABASE_NOT_FOUND",
    ],
    [place("default", ["n1"]), "MEMBERSHIP_REFUSED"],
    [place("\u{1f600}", ["n1"]), "MEMBERSHIP_REFUSED"],
    [drain("\u{1f600}"), "MEMBERSHIP_REFUSED"],
    [drain(""), "MEMBERSHIP_REFUSED"],
    [drain("\u{1f600}", false), "ok"],
  ];
  for (const [change, expected] of steps) {
    assertEquals(fixture.do(change), expected, JSON.stringify(change));
  }
  assertEquals(fixture.catalogue.epoch, 0);
  assertEquals(fixture.rows.catalogueRows(), []);
  assertEquals(fixture.digest.seal(), hash);
});

Deno.test("catalogue: databases, groups, former replicas and draining nodes are limited", () => {
  const fixture = new Fixture({ databasesMax: 3, groupsMax: 4 });
  assertEquals(fixture.do(create("a", ["n1"], ["n1"])), "ok");
  const large = create("b", ["n1"], ["n1"], ["n1"]);
  assertEquals(fixture.do(large), "DATABASE_LIMIT");
  assertEquals(fixture.do(create("b", ["n1"])), "ok");
  assertEquals(fixture.do(create("c", ["n1"])), "DATABASE_LIMIT");
  assertEquals(fixture.do({ type: "deleteDatabase", name: "a" }), "ok");
  assertEquals(fixture.do(create("c", ["n1"], ["n1"], ["n1"])), "ok");
  const moves = Array.from(
    { length: 8 },
    (_, at) => fixture.do(place("g4", [`m${at}`])),
  );
  assertEquals(moves, [
    ...new Array(6).fill("ok"),
    ...new Array(2).fill("MEMBERSHIP_REFUSED"),
  ]);
  assertEquals(fixture.do(drain("n1")), "ok");
  assertEquals(fixture.do(drain("n2")), "ok");
  assertEquals(fixture.do(drain("n3")), "MEMBERSHIP_REFUSED");
  assertEquals(fixture.do(drain("n1", false)), "ok");
  assertEquals(fixture.do(drain("n3")), "ok");
  assertEquals(fixture.catalogue.drainingNodes(), ["n2", "n3"]);
  assertEquals(fixture.catalogue.isDraining("n1"), false);
  assertEquals(fixture.catalogue.isDraining("n2"), true);
});

Deno.test("catalogue: behaves like the model, also after it is loaded from disk", async () => {
  const change = catalogueChanges({
    database: fc.constantFrom("d1", "d2", "d3", "default", "D"),
    host: fc.oneof(
      { weight: 20, arbitrary: fc.constantFrom("n1", "n2", "n3", "n4") },
      fc.constantFrom("n1/7f", "n1/7f/3a"),
    ),
    group: fc.constantFrom("g1", "g2", "g3", "g5", "g11"),
    member: fc.constantFrom("n1/1", "n2/1", "n3/1", "n3/2"),
    number: fc.oneof(
      { weight: 20, arbitrary: fc.constantFrom(1, 9, 99) },
      fc.constantFrom(0, -1),
    ),
  });
  /** Moves one of the groups, or reports that a move is complete. */
  const move = fc.record({
    which: fc.nat(7),
    hosts: fc.option(
      fc.uniqueArray(fc.constantFrom("n1", "n2", "n3", "n4"), {
        minLength: 1,
        maxLength: 3,
      }),
    ),
  });
  const steps = fc.array(
    fc.oneof({ weight: 3, arbitrary: change }, { weight: 2, arbitrary: move }),
    { maxLength: 60, size: "max" },
  );
  const toChange = (
    step: CatalogueChange | { which: number; hosts: string[] | null },
    catalogue: Catalogue,
  ): CatalogueChange => {
    if ("type" in step) return step;
    const groups = catalogue.groups();
    const { id = "g1", replicas = [] } = groups[step.which % groups.length] ??
      {};
    return step.hosts === null
      ? settle(id, replicas.map((one) => one.id))
      : place(id, step.hosts);
  };
  await fc.assert(
    fc.property(steps, (steps) => compareWithModel(steps, toChange)),
    runs(150),
  );
});

Deno.test("catalogue: splits behave like the model, between moves and deletions", async () => {
  const hosts = ["n1", "n2", "n3"];
  const kinds = [
    ...["create", "delete", "limit", "replicas", "move", "settle", "settle"],
    ...["begin", "begin", "begin", "ready", "ready", "ready", "ready", "ready"],
    ...["abort", "decide", "decide", "commit", "commit", "finish", "finish"],
  ] as const;
  const steps = fc.array(
    fc.record({
      // Deletions are rare, or few splits would get to their end.
      kind: fc.oneof(
        { weight: 9, arbitrary: fc.constantFrom(...kinds.slice(2)) },
        fc.constantFrom(...kinds.slice(0, 2)),
      ),
      name: fc.constantFrom("a", "a", "a", "a", "a", "b", "default"),
      number: fc.integer({ min: -1, max: 9 }),
    }),
    { minLength: 150, maxLength: 150 },
  );
  const toChange = (
    { kind, name, number }: { kind: string; name: string; number: number },
    catalogue: Catalogue,
  ): CatalogueChange => {
    const { groups = [], splitting } = catalogue.database(name) ?? {};
    const group = groups.at(number % groups.length) ?? "g1";
    const { replicas = [] } = catalogue.group(group) ?? {};
    switch (kind) {
      case "create":
        return create(name, hosts, hosts);
      case "delete":
        return { type: "deleteDatabase", name };
      case "limit":
        return { type: "setShardsMax", name, shardsMax: number };
      case "replicas":
        return { type: "setReplicas", name, replicas: number };
      case "move":
        return place(group, ["n1", "n2", number < 7 ? "n3" : "n4"], 999);
      case "settle":
        return settle(group, replicas.map(({ id }) => id), 999);
      case "begin":
        return { type: "beginSplit", name, cut: number * 2 ** 30 };
    }
    return {
      type: "advanceSplit",
      database: name,
      group: number < 0 ? group : splitting?.split.group ?? group,
      step: kind as SplitStep["step"],
      host: `n${number % 4 + 1}`,
      index: 100 + number,
      error: { code: "DISK_FULL", message: "n1 has no room" },
    };
  };
  const start = ["a", "b"].map((name) => ({ kind: "create", name, number: 0 }));
  const limits = { shardsMax: 5, groupsMax: 8 };
  await fc.assert(
    fc.property(
      steps,
      (steps) => compareWithModel([...start, ...steps], toChange, limits),
    ),
    runs(25),
  );
});

Deno.test("catalogue: a decided split can't be given up, and neither shard moves until it is finished", () => {
  const fixture = new Fixture();
  const hosts = ["n1", "n2", "n3"];
  const step = (step: SplitStep["step"], host = "") =>
    fixture.do({
      type: "advanceSplit",
      database: "d",
      group: "g3",
      step,
      host,
    });
  const move = (group: string) => fixture.do(place(group, ["n1", "n2", "n4"]));
  fixture.do(create("d", hosts, hosts));
  assertEquals(fixture.do({ type: "beginSplit", name: "d", cut: 7 }), "ok");
  assertEquals([move("g1"), move("g2")], ["MEMBERSHIP_REFUSED", "ok"]);
  assertEquals(
    [step("ready", "n1"), step("decide")],
    ["ok", "MEMBERSHIP_REFUSED"],
  );
  assertEquals([step("ready", "n3"), step("decide")], ["ok", "ok"]);
  assertEquals([step("abort"), step("commit")], ["MEMBERSHIP_REFUSED", "ok"]);
  assertEquals(
    [move("g1"), move("g3")],
    ["MEMBERSHIP_REFUSED", "MEMBERSHIP_REFUSED"],
  );
  assertEquals([step("finish"), move("g1"), move("g3")], ["ok", "ok", "ok"]);
});

Deno.test("catalogue: a restored database gets the ranges of its cuts", () => {
  const fixture = new Fixture();
  const restore = (cuts: number[]) =>
    fixture.do({ ...create("d", ["n1"], ["n1"], ["n1"]), ...{ cuts } });
  for (const cuts of [[5, 5], [0], [2 ** 32], [2 ** 33], [1, 2, 3]]) {
    assertEquals(restore(cuts), "DATABASE_INVALID", `${cuts}`);
  }
  assertEquals(restore([100, 200]), "ok");
  assertEquals(
    fixture.catalogue.groups().map((
      { range, shardsMin },
    ) => [range?.start, range?.end, shardsMin]),
    [[0, 100, 2], [100, 200, 3], [200, 2 ** 32, 3]],
  );
});

/** Applies changes to the model, to a catalogue, and to a catalogue that is often loaded anew. */
function compareWithModel<Step>(
  steps: readonly Step[],
  toChange: (step: Step, catalogue: Catalogue) => CatalogueChange,
  limits: Partial<StoreLimits> = {},
): void {
  const [steady, restless] = [new Fixture(limits), new Fixture(limits)];
  const model = new CatalogueModel(steady.limits);
  for (const [at, step] of steps.entries()) {
    const change = toChange(step, steady.catalogue);
    model.timeMs = steady.state.timeMs = restless.state.timeMs = at;
    const [epoch, hash] = [model.epoch, steady.digest.seal()];
    const expected = model.apply(change) ?? "ok";
    assertEquals(steady.do(change), expected);
    // Only changes with an effect increase the epoch and change the digest.
    assertEquals(steady.digest.seal() === hash, model.epoch === epoch);
    assertEquals(restless.do(change), expected);
    assertEquals(restless.digest.seal(), steady.digest.seal());
    if (at % 3 === 0) restless.reload();

    const wanted = plain(model.shown());
    for (const { catalogue } of [steady, restless]) {
      assertEquals(plain(shownCatalogue(catalogue)), wanted);
    }
  }
}
