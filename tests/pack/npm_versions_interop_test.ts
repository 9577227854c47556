/** Each supported major version of npm installs dkv, from Git and from the packed files. */

import { assertEquals } from "@std/assert";
import {
  followInstallation,
  INSTALL_LINES,
  installCommandOf,
} from "../docs/readme_steps.ts";
import { createCheckout, runIn } from "../docs/shared_project.ts";
import { CLUSTER_NEEDS, needs, tempDir } from "../harness/needs.ts";
import { PackedProject } from "../harness/packed.ts";
import { assertOnlyClient, assertUnbuilt, npmCi } from "./partial_installs.ts";

const page = "README.md";

for (const npm of ["npm@11.21.3", "npm@12.2.3"]) {
  needs(
    [...CLUSTER_NEEDS, "node", "npm"],
    `${npm}: README's program runs after an install from Git, and from the packed files`,
    async (t) => {
      await using dir = await tempDir();
      const project = PackedProject.empty(dir);
      await createCheckout(project.path);
      await runIn(dir.path, `npm install --prefix tools ${npm}`);
      const run = (script: string) =>
        runIn(
          project.path,
          `PATH=${dir.path}/tools/node_modules/.bin:$PATH; ${script}`,
        );

      await t.step("from Git", async () => {
        await run(installCommandOf(project, { page, pattern: INSTALL_LINES }));
        await followInstallation(project, page);
      });
      await t.step("npm ci without optional packages", async () => {
        await run(npmCi("--omit=dev --omit=optional"));
        await assertOnlyClient(project);
      });
      await t.step("npm ci without scripts", async () => {
        await run(npmCi("--ignore-scripts"));
        await assertUnbuilt(project);
      });
      await t.step("from the packed files", async () => {
        await run(
          `rm -r node_modules package-lock.json .npmrc; echo {} >package.json
          (cd CHECKOUT; ${Deno.execPath()} task -q pack)
          npm install CHECKOUT/dist/*.tgz`,
        );
        await followInstallation(project, page);
        await run(npmCi("--omit=optional"));
        await assertOnlyClient(project);
      });
      await t.step(
        "the script of the build leaves a person's checkout alone",
        async () => {
          const script = `cd CHECKOUT; PATH=$PATH:$(dirname ${Deno.execPath()})
          npm run -s prepare >/dev/null; git status --short`;
          assertEquals(await run(script), "");
        },
      );
    },
  );
}
