# Runs a script of an OS definition, and cleans up its processes, mounts and loop devices.
# Arguments: LOG SCRIPT [ARGUMENT]. SIGTERM means that the daemon has died or abandoned the call.
umask 077
exec >"$1" 2>&1
shift
# Every child inherits this lock, so it is released only when the last one has exited.
flock 1 || exit

loops() {
  n=0
  while [ $n -lt "${DISK_COUNT:-0}" ]; do
    eval "losetup --noheadings --output NAME --associated \"\$DISK_${n}_PATH\""
    n=$((n + 1))
  done
}
before=$(loops)

# The namespaces remove the script's mounts and processes when it ends. The script needs most
# capabilities of root, but not these.
[ "$(id -u)" != 0 ] || set -- unshare --mount --pid --fork --kill-child --mount-proc \
  setpriv --no-new-privs --bounding-set \
  -sys_module,-sys_boot,-sys_time,-sys_rawio,-sys_ptrace,-net_admin,-mac_admin,-mac_override,-audit_control \
  "$@"
# The signal may come before the script has its process group, or after it has ended: the kernel
# repeats it for each thread of a dying daemon that inherits this shell. The trap must not use `||`,
# because in dash a nested trap changes the exit status.
trap 'case $! in "") exit 143 ;; *) kill -9 $! -$! 2>/dev/null ;; esac' TERM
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

# Detach the loop devices that the script has left, because they would keep the disks open.
for loop in $(loops | grep -vxF "${before:--}"); do
  if command -v kpartx >/dev/null; then
    for _ in 1 2 3 4 5; do kpartx -d "$loop" && break; sleep 1; done
  fi
  losetup --detach "$loop"
done
exit $status
