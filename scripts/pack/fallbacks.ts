/**
 * Replacements for the parts of JavaScript that the client uses and that some browsers and edge
 * runtimes lack. The bundler inserts the replacements into the web build (`fallback_options.ts`),
 * so the client changes no global.
 *
 * @module
 */

/** `Promise.withResolvers`, which Safari 16 lacks. */
export function withResolvers<T>(): PromiseWithResolvers<T> {
  let resolve!: PromiseWithResolvers<T>["resolve"];
  let reject!: PromiseWithResolvers<T>["reject"];
  const promise = new Promise<T>((onValue, onError) => {
    resolve = onValue;
    reject = onError;
  });
  return { promise, resolve, reject };
}

/**
 * A symbol that `using` looks for. Where the runtime lacks it, as Safari does, this is the
 * symbol that esbuild and Babel look for when they translate `using`. Otherwise, the methods that
 * dispose would all have the name "undefined".
 */
function symbolOf(name: "dispose" | "asyncDispose"): symbol {
  return Symbol[name] ?? Symbol.for(`Symbol.${name}`);
}

export const disposeSymbol = /* @__PURE__ */ symbolOf("dispose");
export const asyncDisposeSymbol = /* @__PURE__ */ symbolOf("asyncDispose");
