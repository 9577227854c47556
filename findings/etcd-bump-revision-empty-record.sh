#!/bin/bash
# etcd 3.5.30: `etcdutl snapshot restore --bump-revision` adds a record without key and value to the
# bucket of keys. The server counts it as a key that no range returns, and later snapshots contain it.
# cluster/backup/etcd_snapshot.ts skips it.
#
# Seen, with one key:
#   before: range 1, etcd_debugging_mvcc_keys_total 1
#   after:  range 1, etcd_debugging_mvcc_keys_total 2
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
export PATH=$dir/usr/bin:$PATH ETCDCTL_ENDPOINTS=http://127.0.0.1:23791

start() {
  etcd --data-dir "$1" --listen-peer-urls http://127.0.0.1:23801 \
    --listen-client-urls $ETCDCTL_ENDPOINTS --advertise-client-urls $ETCDCTL_ENDPOINTS 2>>log &
  pid=$!
  etcdctl --dial-timeout 30s --command-timeout 30s get a >>log
}
counts() {
  echo "range $(etcdctl get '' --prefix --keys-only | grep -c .)," \
    "$(curl -s $ETCDCTL_ENDPOINTS/metrics | grep ^etcd_debugging_mvcc_keys_total)"
}

start old
etcdctl put a 1 >>log
before=$(counts)
etcdctl snapshot save saved.db &>>log
kill "$pid"
wait
etcdutl snapshot restore saved.db --data-dir new --bump-revision 1000 --mark-compacted &>>log
start new
after=$(counts)
printf 'before: %s\nafter:  %s\n' "$before" "$after"
[[ $before == 'range 1, '*' 1' && $after == 'range 1, '*' 2' ]]
