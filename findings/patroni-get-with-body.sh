#!/bin/bash
# Patroni 3.0.2 (Debian 12) sends its first request to etcd, GET /version, with the body "{}". etcd ignores
# the body. With a server or proxy that refuses a body in a GET request, Patroni never starts.
#
# Output seen: GET /version b'{}'
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get download -qq patroni=3.0.2-1 python3-etcd=0.4.5-4 python3-{dateutil,dnspython,six,urllib3}
for package in *.deb; do dpkg -x "$package" .; done

output=$(PYTHONPATH=$dir/usr/lib/python3/dist-packages timeout 60 /usr/bin/python3 - <<'PYTHON'
import os
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from patroni.dcs.etcd3 import Etcd3

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        print(self.command, self.path, body, flush=True)
        os._exit(0)

server = HTTPServer(("127.0.0.1", 0), Handler)
Thread(target=server.serve_forever, daemon=True).start()
host = f"127.0.0.1:{server.server_port}"
Etcd3({"scope": "shop", "name": "first", "retry_timeout": 10, "host": host})
PYTHON
)
echo "$output"
[[ $output == "GET /version b'{}'" ]]
