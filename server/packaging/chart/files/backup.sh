#!/bin/bash
# Backs up the member in DATA_DIR and LOG_DIR to /backup/DATE-CLUSTER-MEMBER, and keeps the newest KEEP directories of its ensemble.
#
# It succeeds only if the ensemble has confirmed the end of the copy, and then touches the file `confirmed` in that directory. It never
# deletes the backups of another ensemble, such as the one that an empty ensemble has replaced.
set -euo pipefail
refuse() { echo "$1" >&2; exit 1; }

# Only a directory with a confirmed backup counts. A failed backup may have left some data, or nothing that can be restored.
prune() {
  local directory kept=0
  while read -r _ directory; do
    if [ "$directory" != "$target" ] && [[ $kept -ge $KEEP || (! -f $directory/confirmed && ! -f $directory/manifest.json) ]]; then
      rm -r "$directory"
      echo "deleted $directory"
    elif [ -f "$directory/confirmed" ]; then
      kept=$((kept + 1))
    fi
  done < <(find /backup -mindepth 1 -maxdepth 1 -type d -name "2???-??-??-$cluster-????" -printf '%T@ %p\n' | sort -rn)
}

# A directory takes the backups of one history. A member gets a new identity with an empty or restored volume.
[ -f "$DATA_DIR/corral-identity" ] || refuse "$DATA_DIR has no data of Corral; check that the member runs"
identity=$(sha256sum <"$DATA_DIR/corral-identity" | cut -c 1-4)
cluster=$(sed -En 's/^cluster=(.{8}).*/\1/p' "$DATA_DIR/epochs")
[ -n "$cluster" ] || refuse "the member has no cluster id yet; check that it serves, and that its leader runs Corral"
target=/backup/$(date -u +%F)-$cluster-$identity

# A lower KEEP must free a volume that is too full for a backup.
prune
corral-tool backup "$DATA_DIR" "$target" ${LOG_DIR:+--log-dir "$LOG_DIR"} --require-confirmed

touch "$target/confirmed"
prune
find /backup -mindepth 2 -maxdepth 2 -name manifest.json -printf 'kept %h\n' 2>/dev/null | sort || true
