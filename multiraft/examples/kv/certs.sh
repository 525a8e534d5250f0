#!/bin/sh
# certs.sh ID...: makes certificates for these nodes in ./certs, and a CA if there is none. Needs OpenSSL 3.
set -e
mkdir -p certs && cd certs
new="openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 3650"
[ -e ca.crt ] || $new -subj /CN=ca -keyout ca.key -out ca.crt \
  -addext "subjectAltName=DNS:cluster-$(openssl rand -hex 16)" -addext keyUsage=critical,keyCertSign
for id in "$@"; do
  $new -subj "/CN=node $id" -keyout "node-$id.key" -out "node-$id.crt" -CA ca.crt -CAkey ca.key \
    -addext "subjectAltName=DNS:node-$id,DNS:flotilla-node" -addext extendedKeyUsage=serverAuth,clientAuth \
    -addext basicConstraints=critical,CA:FALSE
done
