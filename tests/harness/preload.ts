/**
 * `deno task test` loads this module before each test file. It takes all permissions from the tests
 * that don't ask for any with `needs`, so the task also shows that plain `deno test` passes.
 *
 * @module
 */

Object.defineProperty(Deno, "test", {
  value: new Proxy(Deno.test, {
    apply: (register, _, [test, fn]) =>
      register(
        typeof test === "string"
          ? { name: test, fn, permissions: "none" }
          : test,
      ),
  }),
});
