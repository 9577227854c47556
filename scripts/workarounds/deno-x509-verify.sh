#!/bin/bash
# Deno 2.9.11: X509Certificate.verify of node:crypto returns false for valid certificates that are signed
# with RSA-PSS. OpenSSL accepts them. Company CAs issue such certificates, so base/tls/chain.ts doesn't
# use this method.
#
# Seen: rsa true, rsa-pss false, p384-sha384 true, p384-sha256 true
set -euo pipefail
deno=$("$(dirname "$0")/../../.ci/deno" eval 'console.log(Deno.execPath())')
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"

create() {
  openssl req -x509 -nodes -subj "/CN=$1" -keyout "$1.key" -out "$1" "${@:2}" 2>/dev/null
  openssl verify -check_ss_sig -CAfile "$1" "$1" >/dev/null
}
create rsa -newkey rsa:2048
create rsa-pss -newkey rsa:2048 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:32
create p384-sha384 -newkey ec -pkeyopt ec_paramgen_curve:P-384 -sha384
create p384-sha256 -newkey ec -pkeyopt ec_paramgen_curve:P-384 -sha256

cat >main.js <<'JS'
import { X509Certificate } from "node:crypto";
console.log(Deno.args.map((name) => {
  const certificate = new X509Certificate(Deno.readTextFileSync(name));
  return `${name} ${certificate.verify(certificate.publicKey)}`;
}).join(", "));
JS
seen=$("$deno" run --allow-read=. main.js rsa rsa-pss p384-sha384 p384-sha256)
echo "$seen"
[[ $seen == "rsa true, rsa-pss false, p384-sha384 true, p384-sha256 true" ]]
