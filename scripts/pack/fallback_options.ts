/**
 * The options with which esbuild uses the replacements in `fallbacks.ts`.
 *
 * @module
 */

export const FALLBACKS = {
  define: {
    "Promise.withResolvers": "withResolvers",
    "Symbol.asyncDispose": "asyncDisposeSymbol",
    "Symbol.dispose": "disposeSymbol",
  },
  inject: ["scripts/pack/fallbacks.ts"],
};
