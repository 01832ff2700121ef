# Runs on a Proxmox host. It reads a guest and changes nothing, except that a volume that is not
# active is activated while it is being read.
set -eu
PATH=$PATH:/usr/sbin:/sbin
action=$1
shift

storage() {
  perl -MPVE::Storage -e 'PVE::Storage->can($ARGV[0])->(PVE::Storage::config(), [$ARGV[1]])' "$@" >&2
}

stop_serving() {
  if [ -s "$dir/pid" ]; then
    pid=$(cat "$dir/pid")
    kill "$pid" 2>/dev/null || true
  fi
  rm -rf "$dir"
  # The volume is busy until qemu-nbd has closed it.
  [ -z "$activated" ] || storage deactivate_volumes "$volume" || {
    sleep 2
    storage deactivate_volumes "$volume"
  }
}

case $action in
config) qm config "$1" --current ;;
status) qm status "$1" ;;
version) kvm --version ;;
tasks) pvesh get /nodes/localhost/tasks --vmid "$1" --source all --limit 1000 --output-format json ;;
stat)
  for volume; do
    path=$(pvesm path "$volume")
    [ ! -f "$path" ] || stat --dereference --format '%i %s %y %z' -- "$path"
  done
  ;;
serve) # Speaks NBD on its standard input and output.
  volume=$1 format=$2 activated=''
  path=$(pvesm path "$volume")
  dir=$(mktemp -d)
  trap stop_serving EXIT
  trap 'exit 1' HUP INT PIPE TERM
  if [ "${path#/}" != "$path" ] && [ ! -e "$path" ]; then
    storage activate_volumes "$volume" </dev/null
    activated=yes
  fi
  # QEMU reads what a truncated image lacks as zeros. Status 3 only means wasted space.
  [ "$format" != qcow2 ] || qemu-img check -q -f qcow2 -- "$path" </dev/null >&2 || [ $? = 3 ] || {
    echo "$volume is damaged" >&2
    exit 1
  }
  qemu-nbd --read-only --format "$format" --socket "$dir/nbd" --pid-file "$dir/pid" --fork \
    -- "$path" </dev/null >&2
  socat -b 262144 STDIO "UNIX-CONNECT:$dir/nbd"
  ;;
esac
