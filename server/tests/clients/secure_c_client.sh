#!/bin/bash
# usage: secure_c_client.sh PROGRAM
#
# Builds the shell of the official C client with TLS and SASL, which Debian's package leaves out, from Debian's source. It needs a C
# compiler, Java, zookeeper, libssl-dev and libsasl2-dev. PROGRAM is the file to write.

set -euo pipefail
[ $# = 1 ] || { sed -n '2s/^# //p' "$0" >&2; exit 2; }
program=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# The sources have lists of their own, so that the machine's configuration stays as it is.
mkdir -p lists/partial
(. /etc/os-release && echo "deb-src http://deb.debian.org/debian $VERSION_CODENAME main" >sources.list)
apt=(apt-get -q -o "Dir::Etc::sourcelist=$work/sources.list" -o Dir::Etc::sourceparts=/dev/null -o "Dir::State::lists=$work/lists")
"${apt[@]}" update
"${apt[@]}" source --download-only zookeeper
tar xzf zookeeper_*.orig.tar.gz --strip-components=1

java -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData -Xshare:auto \
  -cp /usr/share/java/zookeeper-jute.jar org.apache.jute.compiler.generated.Rcc \
  -l c zookeeper-jute/src/main/resources/zookeeper.jute
cd zookeeper-client/zookeeper-client-c
# What its `configure` finds out.
cat >config.h <<'END'
#define PACKAGE_STRING "zookeeper C client"
#define HAVE_ARPA_INET_H 1
#define HAVE_NETDB_H 1
#define HAVE_NETINET_IN_H 1
#define HAVE_POLL 1
#define HAVE_STRING_H 1
#define HAVE_SYS_SOCKET_H 1
#define HAVE_SYS_TIME_H 1
#define HAVE_UNISTD_H 1
END
# OpenSSL 3 has no `FIPS_mode` any more.
cc -w -O1 -DTHREADED -DHAVE_OPENSSL_H -DHAVE_CYRUS_SASL_H '-DFIPS_mode()=0' -I. -Iinclude -Isrc -Isrc/hashtable -I"$work" \
  -o "$program" src/{cli,zookeeper,mt_adaptor,addrvec,recordio,zk_hashtable,zk_log,zk_sasl}.c src/hashtable/hashtable{,_itr}.c \
  "$work/zookeeper.jute.c" -lssl -lcrypto -lsasl2 -lpthread -lm
