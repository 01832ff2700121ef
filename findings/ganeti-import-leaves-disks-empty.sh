#!/usr/bin/env bash
# On a new cluster of Ganeti 3.1.0~rc2 (Debian 13), `gnt-backup import` exits with 0 and leaves the
# disk full of zeros. Its socat expects the node's certificate to have the name that the node's
# address resolves to, but `gnt-cluster init` issues it for ganeti.example.com. A failed transfer
# is only a warning. The import works if the address resolves to that name.
#
# Output:
#   Ganeti 3.1.0~rc2
#   ganeti.example.com: exit code 0, the disk begins with 'data'
#   node1.example: exit code 0, the disk begins with ''
#
# Needs root and mmdebstrap. The first argument is a Debian mirror (default: the one of apt).
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mirror=${1:-$(apt-cache policy | sed -n 's,.* \(https\?://[^ ]*\) bookworm/main amd64.*,\1,p' | sed -n 1p)}
mmdebstrap --quiet --variant=minbase --include=ganeti,ganeti-os-noop,openssh-server trixie "$work/root" "$mirror"

cat >"$work/root/script" <<'SHELL'
exec 3>&1 >&2
mount -t proc proc /proc && mount -t sysfs sys /sys
hostname node1.example
ip link set lo up && ip link add br0 up type bridge && ip address add 192.0.2.1/24 dev br0
resolve_to() { printf '%s\n' "192.0.2.1 $1" '192.0.2.1 node1.example' '192.0.2.9 c.example' '127.0.0.1 localhost' >/etc/hosts; }
resolve_to node1.example
mkdir /disks && echo /disks >/etc/ganeti/file-storage-paths
gnt-cluster init --no-etc-hosts --master-netdev br0 -N link=br0 --enabled-hypervisors fake \
  --enabled-disk-templates file --file-storage-dir /disks c.example
echo "Ganeti $(gnt-cluster --version | grep -o '[^ ]*$')" >&3

gnt-instance add --ignore-ipolicy --no-start -n node1 -o noop -s 1M web1
printf data | dd of="$(ls /disks/web1/*)" conv=notrunc
resolve_to ganeti.example.com
gnt-backup export -n node1 web1
for name in ganeti.example.com node1.example; do
  gnt-instance remove -f web1
  resolve_to $name
  code=0
  gnt-backup import --ignore-ipolicy -t file -n node1 web1 || code=$?
  echo "$name: exit code $code, the disk begins with '$(head -c 4 /disks/web1/* | tr -d '\0')'" >&3
done
SHELL
unshare --mount --net --uts --pid --kill-child chroot "$work/root" bash -e /script | tee "$work/output"
diff "$work/output" <(sed -n 's/^#   //p' "$0")
