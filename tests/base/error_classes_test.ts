import { assert, assertEquals } from "@std/assert";
import {
  DkvError,
  hasClass,
  hasCode,
  OutcomeUnknownError,
} from "../../base/errors.ts";
import { InvalidValueError } from "../../client/collections/invalid_value.ts";
import {
  GiveUpError,
  RetryAfterError,
} from "../../client/queues/handler_errors.ts";
import { needs } from "../harness/needs.ts";

const CLASSES = {
  DkvError,
  OutcomeUnknownError,
  InvalidValueError,
  GiveUpError,
  RetryAfterError,
};
const classesOf = (value: unknown) =>
  Object.values(CLASSES).filter((type) => value instanceof type);

/** Loads the modules of the classes a second time. */
async function loadCopy(): Promise<typeof CLASSES> {
  const paths = [
    "base/errors",
    "client/collections/invalid_value",
    "client/queues/handler_errors",
  ];
  const modules = await Promise.all(
    paths.map((path) => import(`../../${path}.ts?copy`)),
  );
  return Object.assign({}, ...modules);
}

needs(
  ["read"],
  "error_classes: an error of a second copy has its classes, and no others",
  async () => {
    const copy = await loadCopy();
    assert(copy.DkvError !== DkvError);
    const cancelled = new copy.DkvError("CANCELLED", "");
    assertEquals(classesOf(cancelled), [DkvError]);
    assert(hasCode(cancelled, "CANCELLED"));
    assertEquals(classesOf(new copy.OutcomeUnknownError(cancelled)), [
      DkvError,
      OutcomeUnknownError,
    ]);
    const invalid = new copy.InvalidValueError(
      { key: "a" },
      { problem: "is wrong", issues: [] },
    );
    assertEquals(classesOf(invalid), [DkvError, InvalidValueError]);
    assertEquals(classesOf(new copy.RetryAfterError(5)), [RetryAfterError]);
    const named = Object.assign(new Error(), { name: "DkvError" });
    for (
      const other of [
        named,
        null,
        undefined,
        "DkvError",
        Object.create(null),
        DkvError,
      ]
    ) {
      assertEquals(classesOf(other), []);
    }
  },
);

needs(
  ["read"],
  "error_classes: a program's subclass matches only its own instances",
  async () => {
    const copy = await loadCopy();
    class Declined extends copy.GiveUpError {
      override name = "Declined";
    }
    assertEquals(classesOf(new Declined()), [GiveUpError]);
    assert(new Declined() instanceof Declined);
    assert(!(new GiveUpError() instanceof Declined));
  },
);

needs(
  ["read"],
  "error_classes: the code of a newer copy is in no class",
  async () => {
    const copy = await loadCopy();
    const newer = Object.assign(new copy.DkvError("CANCELLED", ""), {
      code: "NEW",
    });
    assert(!hasClass(newer, "unavailable"));
  },
);
