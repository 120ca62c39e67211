#!/bin/bash
# Sets the data in DATA_DIR and LOG_DIR aside. With RESTORE, it puts the state of that backup at RESTORE_TIME in its place.
# With CHECK_ONLY, it only checks that it could do so.
#
# It deletes none of the member's data, and changes nothing before the backup has been restored and verified.
set -euo pipefail
umask o=
refuse() { echo "$1" >&2; exit 1; }
directories=("$DATA_DIR" ${LOG_DIR:+"$LOG_DIR"})
aside=.before-restore-$(date -u +%Y%m%dT%H%M%SZ)

mkdir -p "${directories[@]}"
exec 3<"$DATA_DIR"
flock --nonblock 3 || refuse "a server still uses $DATA_DIR; stop it, and try again"

if [ -n "${CHECK_ONLY:-}" ]; then
  for directory in "${directories[@]}"; do
    rmdir "$(mktemp --directory "$directory/.writable-XXXX")" || refuse "$directory is not writable; repair the volume, or delete its claim"
  done
  exit
fi

if [ -n "${RESTORE:-}" ]; then
  backups=$(find /backup -mindepth 2 -maxdepth 2 -name manifest.json -printf '%T@ %h\n' 2>/dev/null | sort -n | cut -d / -f 3) || true
  if [ "$RESTORE" = latest ]; then
    # After the loss of all volumes, the newest backup may be that of the empty ensemble.
    (($(cut -d - -f 4 <<<"$backups" | sort -u | wc -l) == 1)) ||
      refuse "the backup volume has backups of several ensembles; set backup.restore to one of [${backups//$'\n'/ }], oldest first"
    RESTORE=$(tail -n 1 <<<"$backups")
    [[ ! /backup/$RESTORE/manifest.json -nt /backup/$RESTORE/confirmed ]] ||
      refuse "the last backup has failed, so $RESTORE may lack writes; set backup.restore to one of [${backups//$'\n'/ }], oldest first"
  fi
  if [ -z "$RESTORE" ] || ! grep -qxF -- "$RESTORE" <<<"$backups"; then
    refuse "the backup volume has no backup ${RESTORE:-at all}; set backup.restore to one of [${backups//$'\n'/ }]"
  fi

  echo "restoring $RESTORE"
  for directory in "${directories[@]}"; do rm -rf "$directory/.restoring"; done
  corral-tool restore "/backup/$RESTORE" "$DATA_DIR/.restoring" ${LOG_DIR:+--log-dir "$LOG_DIR/.restoring"} \
    ${RESTORE_TIME:+--time "$RESTORE_TIME"}
fi

# The entry point ignores data in a directory whose name begins with a dot. Without its marker, it would refuse to require logins.
for directory in "${directories[@]}"; do
  mkdir "$directory/$aside"
  find "$directory" -mindepth 1 -maxdepth 1 ! -name '.before-restore-*' ! -name .restoring ! -name .snapshot ! -name lost+found \
    ! -name corral-logins-required -exec mv -t "$directory/$aside" {} +
  echo "the previous contents of $directory are in $aside"
done

if [ -n "${RESTORE:-}" ]; then
  for directory in "${directories[@]}"; do
    find "$directory/.restoring" -mindepth 1 -maxdepth 1 -exec mv -t "$directory" {} +
    rmdir "$directory/.restoring"
  done
fi
sync --file-system "${directories[@]}"
[ -z "${RESTORE:-}" ] || echo "the chart now empties the other members; start the ensemble once Helm has succeeded"
