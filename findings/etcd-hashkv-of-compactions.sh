#!/bin/bash
# etcd 3.5.30: HashKV at the revision of a recent compaction responds from a cache. It succeeds although a
# later compaction has removed that revision, and its compact_revision is the revision of the compaction before.
# tests/service/etcd/compare.ts lists this as a known difference.
#
# Seen, after compactions at 3 and 5:
#   3: "compact_revision":-1
#   4: has been compacted
#   5: "compact_revision":3
#   6: "compact_revision":5
set -eu
dir=$(mktemp -d)
pid=
trap '[[ -z $pid ]] || { kill "$pid"; wait; }; rm -rf "$dir"' EXIT
cd "$dir"

mkdir -p lists/partial
apt-get indextargets --no-release-info --format '$(REPO_URI)' | grep -m 1 '/debian/$' |
  sed 's|.*|deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] & sid main|' >sources.list
apt=(apt-get -qq -o "Dir::Etc::sourcelist=$dir/sources.list" -o Dir::Etc::sourceparts=-
  -o "Dir::State::lists=$dir/lists" -o "Dir::Cache=$dir")
"${apt[@]}" update
"${apt[@]}" download etcd-server=3.5.30-2 etcd-client=3.5.30-2
for package in *.deb; do dpkg -x "$package" .; done
export PATH=$dir/usr/bin:$PATH ETCDCTL_ENDPOINTS=http://127.0.0.1:23793

start() {
  etcd --data-dir "$1" --listen-peer-urls http://127.0.0.1:23803 \
    --listen-client-urls $ETCDCTL_ENDPOINTS --advertise-client-urls $ETCDCTL_ENDPOINTS 2>>log &
  pid=$!
  etcdctl --dial-timeout 30s --command-timeout 30s get a >>log
}

start data
for value in 2 3 4 5 6; do etcdctl put a $value >>log; done
for revision in 3 5; do etcdctl compaction --physical $revision >>log; done
seen=$(for revision in 3 4 5 6; do
  echo "$revision: $(etcdctl endpoint hashkv --rev=$revision -w json 2>&1 |
    grep -m 1 -oE '"compact_revision":-?[0-9]+|has been compacted')"
done)
echo "$seen"
[[ $seen == '3: "compact_revision":-1
4: has been compacted
5: "compact_revision":3
6: "compact_revision":5' ]]
