# shellcheck shell=bash
# Debian's ZooKeeper requires SASL through its `environment` file. The guide's commands replace it with Corral, and the
# data and the authentication outlive a rollback, and an upgrade and a purge of the old package.

old_config=/etc/zookeeper/conf
login_module=org.apache.zookeeper.server.auth.DigestLoginModule

# with_password PASSWORD COMMAND...
with_password() {
  echo "Client { $login_module required username=\"app\" password=\"$1\"; };" >client.conf
  CLIENT_JVMFLAGS=-Djava.security.auth.login.config=$PWD/client.conf "${@:2}"
}

# is_refused COMMAND...
is_refused() { ! capture refusal.txt "$@" && contains refusal.txt 'RequireSaslAuth|rejected the login'; }

await_zookeeper() {
  eventually is_listening 2181
  eventually with_password example cli ls /
}

install_zookeeper() {
  dpkg --install /opt/zookeeper_*.deb

  echo 1 >"$old_config/myid"
  sed -i 's,^dataDir=.*,dataDir=/var/lib/zookeeper,' "$old_config/zoo.cfg"
  printf '%s\n' preAllocSize=1024 admin.enableServer=false \
    authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider >>"$old_config/zoo.cfg"
  echo "Server { $login_module required user_app=\"example\"; };" >"$old_config/jaas.conf"

  local flags=(
    -XX:TieredStopAtLevel=1
    -Dzookeeper.sessionRequireClientSASLAuth=true
    "-Djava.security.auth.login.config=$old_config/jaas.conf"
  )
  sed -i "s,^JAVA_OPTS=.*,JAVA_OPTS=\"${flags[*]}\"," "$old_config/environment"

  dpkg --install /opt/zookeeperd_*.deb
  await_zookeeper
}

# check_service STAGE
check_service() {
  check "$1: the data is intact" with_password example has_node /n10
  check "$1: the ACL admits its user" with_password example has_node /private
  check "$1: a client without a login is refused" is_refused cli create /anonymous x
  check "$1: a wrong password is refused" is_refused with_password wrong cli create /impostor x
  check "$1: a client with a login can write" with_password example cli create "/$1" x
}

migrate() {
  guide_commands migration.md 'Migration in place' >migrate.sh
  check "the guide's commands succeed" sh -e migrate.sh
  service_log
  check "ZooKeeper has stopped" exits_with 1 pgrep --exact java
}

# An operator skips the conversion, and then also restores ZooKeeper's directory from a backup.
check_refused_rollbacks() {
  local script=/usr/share/corral/roll-back.sh old=/var/lib/zookeeper/version-2
  capture refusal.txt exits_with 1 "$script"
  check "a rollback without a conversion is refused" contains refusal.txt 'is not converted'

  mv "$old" fence
  install -D /dev/null "$old/snapshot.0"
  capture refusal.txt exits_with 1 "$script"
  check "a rollback to stale data is refused" contains refusal.txt 'each may have writes that the other lacks'
  check "ZooKeeper stays stopped" exits_with 1 pgrep --exact java
  check "Corral keeps its directory" grep -qx dataDir=/var/lib/corral /etc/corral/zoo.cfg
  rm -r "$old"
  mv fence "$old"
}

has_no_sessions() {
  (echo mntr >&3 && cat <&3) 3<>/dev/tcp/127.0.0.1/2181 >mntr.txt && grep -qxP 'zk_global_sessions\t0' mntr.txt
}

# The refused clients have left sessions with secret passwords behind, which have to expire first.
roll_back() {
  printf '%s\n' sessionPassword.secrets=public 4lw.commands.whitelist=mntr >>/etc/corral/zoo.cfg
  systemctl restart corral
  eventually has_no_sessions

  guide_commands migration.md Rollback >rollback.sh
  sh -e rollback.sh
  await_zookeeper
}

# The script was interrupted after it had moved the data.
check_repeated_rollback() {
  sed -i s,/var/lib/zookeeper,/var/lib/corral, /etc/corral/zoo.cfg
  /usr/share/corral/roll-back.sh
  check "a repeated rollback updates zoo.cfg" grep -qx dataDir=/var/lib/zookeeper /etc/corral/zoo.cfg
}

main() {
  local stage
  install_package
  install_zookeeper
  with_password example create_nodes 10
  with_password example cli create /private x sasl:app:cdrwa
  check_service original

  # The check advises adding the flags to zoo.cfg. This test relies on the guide's copy of `environment` instead.
  capture check.txt exits_with 1 with_password example \
    corral-tool migrate --check 127.0.0.1:2181 --config "$old_config/zoo.cfg"
  check "the check sees the flags of the process" contains check.txt sessionRequireClientSASLAuth

  migrate
  check_service migrated
  check_refused_rollbacks

  roll_back
  check_repeated_rollback
  check_service reverted

  migrate
  dpkg --install /opt/zookeeper*.deb
  systemctl restart corral
  check_service upgraded

  # The guide permits the purge once no file in /etc/corral refers to the old package's directories.
  install -g corral -m 640 "$old_config/jaas.conf" /etc/corral/
  sed -i "s,$old_config/jaas.conf,/etc/corral/jaas.conf," /etc/corral/environment
  dpkg --purge zookeeperd zookeeper
  check "the purge has deleted the old directory" test ! -e /var/lib/zookeeper

  systemctl restart corral
  service_log
  check_service purged
  for stage in original migrated reverted upgraded; do
    check "the write of the stage '$stage' has survived" with_password example has_node "/$stage"
  done
}
