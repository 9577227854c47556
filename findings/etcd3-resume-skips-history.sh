#!/bin/bash
# npm's etcd3 1.1.2, with etcd 3.5.30: when a watch is created, the library moves its start revision to the current
# revision, even if the watch starts in the past. If the connection breaks before the past events arrive, the
# watch resumes after them, without an error.
#
# Seen, for a watch from the first of the puts of 1, 2 and 3, which is followed by a put of "last":
#   connection stays: 1 2 3 last
#   connection breaks: last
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
export PATH=$dir/usr/bin:$PATH ETCDCTL_ENDPOINTS=http://127.0.0.1:23795

start() {
  etcd --data-dir "$1" --listen-peer-urls http://127.0.0.1:23805 \
    --listen-client-urls $ETCDCTL_ENDPOINTS --advertise-client-urls $ETCDCTL_ENDPOINTS 2>>log &
  pid=$!
  etcdctl --dial-timeout 30s --command-timeout 30s get a >>log
}

start data
npm install --silent --prefix . etcd3@1.1.2
cat >watch.cjs <<'JS'
const { once } = require("node:events");
const net = require("node:net");
const { Etcd3 } = require("etcd3");

async function watch(key, breaks) {
  const sockets = [];
  const proxy = net.createServer((front) => {
    const back = net.connect(23795, "127.0.0.1");
    front.pipe(back).pipe(front);
    sockets.push(...[front, back].map((socket) => socket.on("error", () => {})));
  }).listen(0, "127.0.0.1");
  await once(proxy, "listening");
  const direct = new Etcd3({ hosts: "127.0.0.1:23795" });
  const first = (await direct.put(key).value("1")).header.revision;
  for (const value of ["2", "3"]) await direct.put(key).value(value);

  const client = new Etcd3({ hosts: `127.0.0.1:${proxy.address().port}` });
  const watcher = client.watch().key(key).startRevision(first).watcher();
  const seen = [];
  watcher.on("put", ({ value }) => seen.push(`${value}`));
  await once(watcher, "connected");
  if (breaks) {
    for (const socket of sockets) socket.destroy();
    await once(watcher, "connected");
  }
  await direct.put(key).value("last");
  while (!seen.includes("last")) await once(watcher, "put");
  console.log(`connection ${key}:`, ...seen);
}
watch("stays", false).then(() => watch("breaks", true)).then(() => process.exit());
JS
seen=$(no_proxy=127.0.0.1 timeout 60 node watch.cjs)
echo "$seen"
[[ $seen == 'connection stays: 1 2 3 last
connection breaks: last' ]]
