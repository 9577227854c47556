#!/bin/bash
# In a bucket with versioning, SeaweedFS 4.18 answers HEAD for the key "folder" with 200 if only
# "folder/file" exists. Without versioning, it answers 404. So rclone takes the folder for an empty
# file, and its crypt backend lists nothing in the folder and refuses further uploads to it.
#
# Output seen: without versioning 404, with versioning 200
set -euo pipefail
dir=$(mktemp -d)
trap 'kill -9 $(jobs -p) || true; rm -rf "$dir" /tmp/seaweedfs-*-grpc-1871?.sock' EXIT
cd "$dir"
micromamba create -q -y -p "$dir/env" -c conda-forge seaweedfs=4.18 >/dev/null
cat >s3.json <<'JSON'
{"identities": [
  {"name": "owner", "credentials": [{"accessKey": "owner", "secretKey": "owner"}], "actions": ["Admin"]},
  {"name": "ann", "credentials": [{"accessKey": "ann", "secretKey": "ann"}]}
]}
JSON
env/bin/weed -logtostderr server -dir=. -ip=127.0.0.1 -master.telemetry=false -master.peers=none \
  -master.port=8711 -volume.port=8712 -volume.max=30 -filer.port=8713 -filer.localSocket=filer.sock \
  -s3 -s3.port=8714 -s3.port.iceberg=0 -s3.localSocket=s3.sock -s3.config=s3.json >log 2>&1 &

# Prints the status of a request. Usage: s3 USER PATH OPTIONS
s3() {
  curl -s -o /dev/null -w '%{http_code}' --retry 60 --retry-delay 1 --retry-connrefused -u "$1:$1" \
    --aws-sigv4 aws:amz:us-east-1:s3 -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
    "${@:3}" "http://127.0.0.1:8714/$2"
}
s3 owner bucket -X PUT >/dev/null

s3 owner versioned -X PUT >/dev/null
echo '<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>' >versioning.xml
s3 owner 'versioned?versioning=' -T versioning.xml >/dev/null
for bucket in bucket versioned; do s3 owner $bucket/folder/file -T s3.json >/dev/null; done
output="without versioning $(s3 owner bucket/folder -I), with versioning $(s3 owner versioned/folder -I)"
echo "$output"
[[ $output == "without versioning 404, with versioning 200" ]]
