# LOG SCRIPT [ARGUMENT]: runs a script of an OS definition, and leaves nothing of it behind.
# SIGTERM means that the daemon has died or given up.
umask 077
exec >"$1" 2>&1
shift
# Every process inherits this lock, so it is free when the last one has gone.
flock 1 || exit

loops() {
  n=0
  while [ $n -lt "${DISK_COUNT:-0}" ]; do
    eval "losetup --noheadings --output NAME --associated \"\$DISK_${n}_PATH\""
    n=$((n + 1))
  done
}
before=$(loops)

# Its mounts and processes end with it. It needs most rights of root, but not these.
[ "$(id -u)" != 0 ] || set -- unshare --mount --pid --fork --kill-child --mount-proc \
  setpriv --no-new-privs --bounding-set \
  -sys_module,-sys_boot,-sys_time,-sys_rawio,-sys_ptrace,-net_admin,-mac_admin,-mac_override,-audit_control \
  "$@"
trap 'kill -9 -$! 2>/dev/null || exit 143' TERM
to=$EXPORT_PIPE from=$IMPORT_PIPE
unset EXPORT_PIPE IMPORT_PIPE
if [ -n "$to" ]; then
  EXP_SIZE_FD=3 setsid "$@" >"$to" 3>/dev/null &
else
  setsid "$@" <"${from:-/dev/null}" &
fi
wait $!
status=$?
trap '' TERM
kill -9 -$! 2>/dev/null
wait

# They would keep the disks open.
for loop in $(loops | grep -vxF "${before:--}"); do
  if command -v kpartx >/dev/null; then
    for _ in 1 2 3 4 5; do kpartx -d "$loop" && break; sleep 1; done
  fi
  losetup --detach "$loop"
done
exit $status
