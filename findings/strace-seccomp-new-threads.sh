#!/bin/sh
# strace 6.1 on Linux: with --seccomp-bpf, a program should stop only at the traced system calls.
# But a new thread stops at every system call until it has made a traced one. So a benchmark that
# delays only fsync also slows down each thread that never syncs. scripts/bench/slow_syncs.ts
# therefore also traces a call with which each thread begins.
#
# Output seen: fsync: stops at other calls; fsync,set_robust_list: runs freely
set -eu
program='
import os, resource, threading
def run():
    for _ in range(1000): os.getppid()
    stops = resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw
    print("stops at other calls" if stops >= 1000 else "runs freely")
threading.Thread(target=run).start()'
trace() {
  echo "$1: $(strace -f --seccomp-bpf -o /dev/null -e "trace=$1" python3 -c "$program")"
}
seen="$(trace fsync); $(trace fsync,set_robust_list)"
echo "$seen"
[ "$seen" = "fsync: stops at other calls; fsync,set_robust_list: runs freely" ]
