#!/bin/sh
# Deno 2.9.11: process.constrainedMemory() misses the limit of a container with cgroup v1. Docker mounts only
# the container's own cgroup there, while /proc/self/cgroup has its path on the host. Node 26 then reads the
# limit at the root of the mount; Deno returns 0. So base/resources/memory.ts reads that file itself.
# The files here are stand-ins in a private mount namespace, which needs root.
#
# Output seen: node 536870912 deno 0
set -eu
deno=$("$(dirname "$0")/../../.ci/deno" eval 'console.log(Deno.execPath())')
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
echo 4:memory:/docker/0123abcd >cgroup
echo 'import process from "node:process"; console.log(String(process.constrainedMemory()));' >limit.mjs
cat >container.sh <<'SH'
mount -t tmpfs none /sys/fs/cgroup
mkdir /sys/fs/cgroup/memory
for name in limit soft_limit; do echo 536870912 >/sys/fs/cgroup/memory/memory.${name}_in_bytes; done
mount --bind cgroup /proc/$$/cgroup
exec "$@"
SH
inside() { unshare --mount --propagation private sh -e container.sh "$@"; }
seen="node $(inside node limit.mjs) deno $(inside "$deno" run --allow-sys=systemMemoryInfo limit.mjs)"
echo "$seen"
[ "$seen" = "node 536870912 deno 0" ]
