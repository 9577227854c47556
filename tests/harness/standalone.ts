/**
 * Runs `dkv` as if it were the compiled binary, whose runtime `deno compile` has to download. The
 * script at DKV_BINARY runs this module, and replaces the binary's path.
 *
 * @module
 */

Object.defineProperty(Deno, "build", {
  value: { ...Deno.build, standalone: true },
});
Object.defineProperty(Deno, "execPath", {
  value: () => Deno.env.get("DKV_BINARY"),
});
const { main } = await import("../../cli/main.ts");
Deno.exit(await main(Deno.args));
