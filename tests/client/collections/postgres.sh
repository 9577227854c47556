#!/bin/bash
# Usage: postgres.sh DIRECTORY < STATEMENTS
# Runs SQL, with one statement per line, in a new database in DIRECTORY. It opens no port.
set -euo pipefail
# PostgreSQL refuses to run as root.
if ((EUID == 0)); then exec unshare --map-user=nobody bash "$0" "$@"; fi
initdb --no-locale --encoding UTF8 --no-sync --username test "$1" >/dev/null </dev/null
exec postgres --single -F -D "$1" -c exit_on_error=on -c jit=off postgres >/dev/null
