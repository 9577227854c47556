#!/bin/bash
# Runs a command like a container engine: as a user, with only its own variables, and in its own root
# directory, which borrows /usr from this machine. Start it in a new mount namespace.
#
# Usage: container.sh ROOT ro|rw USER:GROUP [SOURCE:TARGET:ro|rw]... -- [NAME=VALUE]... COMMAND...
set -eu
root=$1 access=$2 user=$3
shift 3

bind() {
  if [[ -d $1 ]]; then mkdir -p "$root$2"; fi
  if ! [[ -e $root$2 ]]; then install -D /dev/null "$root$2"; fi
  mount --bind -o "$3" "$1" "$root$2"
}

mkdir -p "$root"/{dev,proc,local}
mount --bind "$root" "$root"
for path in /usr /bin /sbin /lib /lib64; do
  if [[ -d $path ]]; then bind "$path" "$path" ro; fi
done
for path in /dev /proc; do mount --rbind "$path" "$root$path"; done
bind "$root/local" /usr/local/bin "$access"
while [[ $1 != -- ]]; do
  IFS=: read -r source target mode <<<"$1"
  bind "$source" "$target" "$mode"
  shift
done
mount -o "remount,bind,$access" "$root"
exec chroot --userspec="$user" "$root" \
  env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin "${@:2}"
