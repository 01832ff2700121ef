# Runs a program in the cgroup of a guest, with its disk mounted on DIRECTORY/root, and writes the
# exit code to DIRECTORY/status. Arguments: DIRECTORY CGROUP DISK MOUNT-OPTIONS PROGRAM...
directory=$1 cgroup=$2 disk=$3 options=$4
shift 4
exec </dev/null >"$directory/log" 2>&1
umask 022
# A shutdown signals everybody in the cgroup.
trap : TERM
enter() {
  echo $$ >"$cgroup/cgroup.procs" || return
  # As in Ganeti, a disk with partitions has the root file system on the first.
  if partition=$(partx --noheadings --output START,SECTORS --nr 1 "$disk" 2>/dev/null) && [ -n "$partition" ]; then
    options=$options$(echo "$partition" | { read -r start sectors; echo ",offset=$((start * 512)),sizelimit=$((sectors * 512))"; })
  fi
  mount -o "$options" "$disk" "$directory/root" && : >"$directory/mounted" && "$@"
}
enter "$@"
echo $? >"$directory/status"
