import { assertEquals } from "@std/assert";
import {
  checkoutManifest,
  clientManifest,
  PLACEHOLDER,
} from "../../scripts/npm_manifests.ts";
import { assertGoldenJson } from "../harness/golden_json.ts";
import { needs } from "../harness/needs.ts";

needs(
  ["read"],
  "npm manifests: package.json has the versions of deno.json and imports.json",
  () => {
    assertGoldenJson("package.json", checkoutManifest());
  },
);

Deno.test("npm manifests: the checkout has no field whose packages Deno would download", () => {
  const { dependencies, ...rest } = checkoutManifest() as {
    dependencies: object;
  };
  assertEquals(Object.values(dependencies), [`file:${PLACEHOLDER}`]);
  assertEquals(
    Object.keys(rest).filter((name) =>
      /^(devDependencies|workspaces)$/.test(name)
    ),
    [],
  );
});

Deno.test("npm manifests: the client can be installed beside any version of its peers", () => {
  for (const manifest of [clientManifest(), checkoutManifest()]) {
    const { peerDependencies } = manifest as { peerDependencies: object };
    assertEquals(new Set(Object.values(peerDependencies)), new Set(["*"]));
  }
});
