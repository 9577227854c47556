/** The checkout as a package manager installs it if it runs no scripts. */

import { PLACEHOLDER } from "../../scripts/npm_manifests.ts";
import { runIn } from "../docs/shared_project.ts";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "../harness/needs.ts";
import { assertUnbuilt } from "./partial_installs.ts";

needs(
  [...CLUSTER_NEEDS, "node"],
  "unbuilt package: each import and the command name the branch that has the code",
  async () => {
    await using dir = await tempDir();
    await runIn(
      dir.path,
      `echo {} >package.json; mkdir -p node_modules/{dkv,@dkv,.bin}
      tar -c -C ${ROOT} package.json ${PLACEHOLDER} | tar -x -C node_modules/dkv
      ln -s ../dkv/${PLACEHOLDER} node_modules/@dkv/client
      ln -s ../dkv/$(node -p 'require("dkv/package.json").bin.dkv') node_modules/.bin/dkv`,
    );
    await assertUnbuilt(dir);
  },
);
