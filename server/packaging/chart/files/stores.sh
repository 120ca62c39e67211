#!/bin/bash
# stores.sh SIDE KEY_STORE TRUST_STORE...: turns the secret of each side into the files keystore and truststore.
# The server detects their format, and reads a PEM key and its certificate from one file.
set -euo pipefail
umask o=
while [ $# -gt 0 ]; do
  from=/certs/$1 to=/stores/$1
  if [ -f "$from/tls.key" ] && [ -f "$from/tls.crt" ] && [ -f "$from/ca.crt" ]; then
    { cat "$from/tls.key"; echo; cat "$from/tls.crt"; } >"$to.keystore"
    cat "$from/ca.crt" >"$to.truststore"
  elif [ -f "$from/$2" ] && [ -f "$from/$3" ]; then
    cat "$from/$2" >"$to.keystore"
    cat "$from/$3" >"$to.truststore"
  else
    echo "the secret for tls.$1 must have tls.key, tls.crt and ca.crt, or $2 and $3" >&2
    exit 1
  fi
  shift 3
done
