#!/bin/sh
# Deno 2.9.3, without node_modules or a lock file: a static import of an npm package fails if the program also has a
# dynamic import of an optional peer of that package's dependencies. Deno then looks for a second copy of the package,
# `1.2.3_1`, which it hasn't made. An empty static import of the peer avoids that, as in client/adapters/langgraph.ts.
#
# Output seen: ERR_MODULE_NOT_FOUND, and then __pregel_tasks
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export DENO_DIR="$dir/cache"
cat >main.ts <<'TS'
import { TASKS } from "npm:@langchain/langgraph-checkpoint@1.2.3";
export const later = () => import("npm:@opentelemetry/api@1.9.1");
console.log(TASKS);
TS
npx -y deno@2.9.3 run -qA main.ts 2>&1 | grep -o ERR_MODULE_NOT_FOUND
echo 'import {} from "npm:@opentelemetry/api@1.9.1";' >>main.ts
npx -y deno@2.9.3 run -qA main.ts
