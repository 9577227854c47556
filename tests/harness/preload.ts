/**
 * `deno task test` loads this module before the test files. It takes all permissions from the tests
 * that don't ask for any with `needs`, so the task also shows that plain `deno test` passes.
 *
 * @module
 */

let namePrefix = "";

/**
 * Puts the path of a file before the names of the tests that are registered from now on. Without
 * the path, `deno test` would name only the file's batch: see `scripts/test_batches.ts`.
 */
export function beginFile(path: string): void {
  namePrefix = `./${path} => `;
}

function wrapped<Register extends (test: Deno.TestDefinition) => void>(
  register: Register,
): Register {
  return new Proxy(register, {
    apply(_, __, [first, fn]) {
      const test: Deno.TestDefinition = typeof first === "string"
        ? { name: first, fn, permissions: "none" }
        : first;
      register({ ...test, name: namePrefix + test.name });
    },
  });
}

Deno.test.ignore = wrapped(Deno.test.ignore);
Object.defineProperty(Deno, "test", { value: wrapped(Deno.test) });
