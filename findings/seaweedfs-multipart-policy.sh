#!/bin/bash
# In S3, the action s3:PutObject also allows multipart uploads. In a bucket policy of SeaweedFS 4.18,
# it doesn't. So uploads work until a file is so large that the client sends it in parts.
#
# Output seen: whole 200, in parts 403
set -euo pipefail
dir=$(mktemp -d)
trap 'kill -9 $(jobs -p) || true; rm -rf "$dir" /tmp/seaweedfs-*-grpc-1872?.sock' EXIT
cd "$dir"
micromamba create -q -y -p "$dir/env" -c conda-forge seaweedfs=4.18 >/dev/null
cat >s3.json <<'JSON'
{"identities": [
  {"name": "owner", "credentials": [{"accessKey": "owner", "secretKey": "owner"}], "actions": ["Admin"]},
  {"name": "ann", "credentials": [{"accessKey": "ann", "secretKey": "ann"}]}
]}
JSON
env/bin/weed -logtostderr server -dir=. -ip=127.0.0.1 -master.telemetry=false -master.peers=none \
  -master.port=8721 -volume.port=8722 -volume.max=30 -filer.port=8723 -filer.localSocket=filer.sock \
  -s3 -s3.port=8724 -s3.port.iceberg=0 -s3.localSocket=s3.sock -s3.config=s3.json >log 2>&1 &

# Prints the status of a request. Usage: s3 USER PATH OPTIONS
s3() {
  curl -s -o /dev/null -w '%{http_code}' --retry 60 --retry-delay 1 --retry-connrefused -u "$1:$1" \
    --aws-sigv4 aws:amz:us-east-1:s3 -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
    "${@:3}" "http://127.0.0.1:8724/$2"
}
s3 owner bucket -X PUT >/dev/null

cat >policy.json <<'JSON'
{"Version": "2012-10-17", "Statement": [{
  "Effect": "Allow", "Principal": "arn:aws:iam::000000000000:user/ann",
  "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bucket/*"
}]}
JSON
s3 owner 'bucket?policy=' -T policy.json >/dev/null
output="whole $(s3 ann bucket/small -T s3.json), in parts $(s3 ann 'bucket/large?uploads=' -X POST)"
echo "$output"
[[ $output == "whole 200, in parts 403" ]]
