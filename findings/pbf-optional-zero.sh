#!/bin/sh
# pbf 5.2.1: generated code ignores `optional` in proto3. It doesn't write such a field if its value is 0,
# and reads an absent one as 0. The protobuf specification requires that presence is kept
# (https://protobuf.dev/programming-guides/field_presence/), and protobufjs 8.8.1 writes the field. This is
# one reason why dkv has its own generator (docs/decisions.md).
#
# Output seen: pbf writes [], protobufjs writes [8,0], pbf reads an absent field as 0
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --prefix . pbf@5.2.1 protobufjs@8.8.1
echo 'syntax = "proto3"; message Put { optional int64 ttl = 1; }' >put.proto
node_modules/.bin/pbf put.proto >put.mjs
cat >write.mjs <<'JS'
import { PbfReader, PbfWriter } from "pbf";
import protobuf from "protobufjs";
import { readPut, writePut } from "./put.mjs";
const writer = new PbfWriter();
writePut({ ttl: 0 }, writer);
const reference = protobuf.loadSync("put.proto").lookupType("Put").encode({ ttl: 0 });
const { ttl } = readPut(new PbfReader(new Uint8Array()));
console.log(
  `pbf writes [${[...writer.finish()]}], protobufjs writes [${[...reference.finish()]}],`,
  `pbf reads an absent field as ${ttl}`,
);
JS
seen=$(node write.mjs)
echo "$seen"
[ "$seen" = "pbf writes [], protobufjs writes [8,0], pbf reads an absent field as 0" ]
