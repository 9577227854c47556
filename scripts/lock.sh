# shellcheck shell=sh
# `deno task lock`: updates deno.lock after a change to imports.json or package.json, and the lock
# files that depend on these files.
set -eu

# The excluded files have their own packages, which no ordinary task should download.
git ls-files -z --cached --others --exclude-standard '*.ts' \
  ':!examples' ':!scripts/bench' ':!scripts/links' ':!scripts/pack' ':!tests/projects' \
  ':!*/better_auth.ts' ':!*/langgraph.ts' |
  xargs -0 deno cache --quiet --lock --frozen=false

# Usage: extend LOCK_FILE MODULES
extend() {
  lock=$1
  shift
  cp deno.lock "$lock"
  deno cache --quiet --lock="$lock" --frozen=false "$@"
}

extend scripts/bench/deno.lock scripts/bench/main.ts client/adapters/better_auth.ts \
  npm:ioredis@6.2.0 npm:bullmq@6.9.14 npm:pg@8.23.1 npm:better-auth@1.7.33 \
  npm:@better-auth/api-key@1.7.32 npm:@better-auth/oauth-provider@1.7.32
extend tests/projects/browser/deno.lock tests/projects/browser/main.ts

# This project imports the checkout, so its lock file lists the packages of package.json.
deno cache --quiet --frozen=false --config=tests/projects/frameworks/deno.json \
  client/adapters/better_auth.ts client/adapters/langgraph.ts tests/projects/frameworks/*.js
