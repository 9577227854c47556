#!/bin/bash
# etcd's client for Go 3.5.30 resumes a watch that has had no event at the revision of its creation, not after
# it. So after a reconnect, `etcdctl watch` prints a put that was made before the watch began. dkv keeps that
# put available after its own compactions: see `hasChangesFrom` in store/watches/event_history.ts.
#
# Seen, for a watch that began between the two puts: PUT a before PUT a after
set -eu
dir=$(mktemp -d)
pid= watcher=
trap '[[ -z $pid ]] || { kill $pid $watcher; wait; }; rm -rf "$dir"' EXIT
cd "$dir"

mkdir -p lists/partial
apt-get indextargets --no-release-info --format '$(REPO_URI)' | grep -m 1 '/debian/$' |
  sed 's|.*|deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] & sid main|' >sources.list
apt=(apt-get -qq -o "Dir::Etc::sourcelist=$dir/sources.list" -o Dir::Etc::sourceparts=-
  -o "Dir::State::lists=$dir/lists" -o "Dir::Cache=$dir")
"${apt[@]}" update
"${apt[@]}" download etcd-server=3.5.30-2 etcd-client=3.5.30-2
for package in *.deb; do dpkg -x "$package" .; done
export PATH=$dir/usr/bin:$PATH ETCDCTL_ENDPOINTS=http://127.0.0.1:23794

start() {
  etcd --data-dir "$1" --listen-peer-urls http://127.0.0.1:23804 \
    --listen-client-urls $ETCDCTL_ENDPOINTS --advertise-client-urls $ETCDCTL_ENDPOINTS 2>>log &
  pid=$!
  etcdctl --dial-timeout 30s --command-timeout 30s get a >>log
}

start data
etcdctl put a before >>log
timeout 60 etcdctl watch a >events 2>>log &
watcher=$!
until curl -s --noproxy '*' $ETCDCTL_ENDPOINTS/metrics | grep -q '^etcd_debugging_mvcc_watcher_total 1'; do
  kill -0 $watcher
  sleep 0.1
done
kill $pid
wait $pid || true
start data
etcdctl put a after >>log
until grep -q after events; do
  kill -0 $watcher
  sleep 0.1
done
seen=$(xargs <events)
echo "$seen"
[[ $seen == 'PUT a before PUT a after' ]]
