/**
 * For Node: bundles a program as Next.js does for an edge route, and runs the program in Vercel's
 * edge runtime. The argument is a node's address.
 */

import process from "node:process";
import { EdgeRuntime } from "edge-runtime";
import { buildSync } from "esbuild";

const contents = `
  import * as dkv from "./entries.js";
  import { useEveryFeature } from "./features.js";
  globalThis.done = dkv.connect("${process.argv[2]}", { timeoutMs: 30_000 })
    .then((kv) => useEveryFeature(kv, dkv).then(() => kv.close()));`;
const { outputFiles: [{ text }] } = buildSync({
  stdin: { contents, resolveDir: "." },
  bundle: true,
  platform: "neutral",
  format: "iife",
  conditions: ["edge-light"],
  write: false,
});
await new EdgeRuntime({ initialCode: text }).evaluate("done");
console.log("done");
