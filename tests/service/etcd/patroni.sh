#!/bin/bash
# Usage: patroni.sh PROGRAM [ARGUMENTS]
# Runs a program of Debian's Patroni or PostgreSQL. The first call unpacks the packages that the system
# lacks into .tmp/patroni; it installs and starts nothing.
set -euo pipefail
shopt -s nullglob
tools=$(cd "$(dirname "$0")/../../.." && pwd)/.tmp/patroni

if ! [[ -e $tools/complete ]]; then
  mkdir -p "$tools"
  cd "$tools"
  # PostgreSQL finds its programs next to each other, so it must not be half installed.
  server=$(apt-cache depends postgresql | awk '$1 == "Depends:" && /postgresql-[0-9]/ { print $2 }')
  apt-get install --simulate --reinstall --no-install-recommends \
    patroni python3-etcd "$server" "${server/-/-client-}" |
    awk '$1 == "Inst" { print $2 }' | xargs timeout 300 apt-get download -qq
  for package in *.deb; do dpkg -x "$package" . && rm "$package"; done
  touch complete
fi >&2

postgres=("$tools"/usr/lib/postgresql/*/bin)
libraries=("$tools"/usr/lib/*-linux-gnu "$tools/usr/lib")
export PATH=${postgres[0]}:$tools/usr/bin:$PATH
export LD_LIBRARY_PATH=${libraries[0]}
export PYTHONPATH=$tools/usr/lib/python3/dist-packages
export LC_ALL=C.UTF-8
# PostgreSQL refuses to run as root.
if ((EUID == 0)); then exec unshare --map-user=nobody "$@"; fi
exec "$@"
