#!/usr/bin/env bash
# Ceph 18.2.7 (Debian 13): the default of `osd_class_dir` is a relative path, unlike those of Ceph's other
# plugins. An OSD that is started in any directory but / or /usr comes up and stores objects, but cannot
# load its object classes. `rbd create` then fails with "Operation not supported", and only the OSD's log
# names the cause. systemd starts services in /, so this hits OSDs that are started by hand or in a container.
#
# Output:
#   osd_class_dir: lib/x86_64-linux-gnu/rados-classes
#   started in /tmp: rados put: 0, rbd create: 95
#   started in /: rados put: 0, rbd create: 0
#
# Needs root, iproute2 and mmdebstrap. The first argument is a Debian mirror (default: the one of apt).
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mirror=${1:-$(apt-cache policy | sed -n 's,.* \(https\?://[^ ]*\) bookworm/main amd64.*,\1,p' | sed -n 1p)}
version=18.2.7+ds-1+deb13u1
mmdebstrap --quiet --variant=extract --include="base-files,coreutils,dash,ceph-osd=$version,ceph-mon=$version" \
  trixie "$work/root" "$mirror"
cd "$work/root"
mkdir -p dev proc etc/ceph
cat >etc/ceph/ceph.conf <<'CONF'
[global]
fsid = 00000000-0000-4000-8000-000000000001
mon host = v2:127.0.0.1:3300
public addr = 127.0.0.1
auth cluster required = none
auth service required = none
auth client required = none
osd objectstore = memstore
osd pool default size = 1
mon data avail crit = 1
CONF
cat >try <<'SHELL'
rm -rf /var/lib/ceph/mon /var/lib/ceph/osd
mkdir -p /run/ceph /var/log/ceph /var/lib/ceph/mon/ceph-a /var/lib/ceph/osd/ceph-0
cd "$1"
{
  monmaptool --create --clobber --addv a '[v2:127.0.0.1:3300]' --fsid 00000000-0000-4000-8000-000000000001 /map
  ceph-mon -i a --mkfs --monmap /map && ceph-mon -i a
  ceph osd create 00000000-0000-4000-8000-000000000002 0 && ceph osd pool create rbd 1
  ceph-osd -i 0 --mkfs --osd-uuid 00000000-0000-4000-8000-000000000002 && ceph-osd -i 0
  timeout 120 rados -p rbd put object /map
  put=$?
  timeout 120 rbd create --size 4 image
  create=$?
} >/log 2>&1
echo "started in $1: rados put: $put, rbd create: $create"
SHELL
# The daemons end with these namespaces.
inside() {
  unshare --net --mount --pid --fork sh -c \
    'ip link set lo up && mount --bind /dev dev && mount -t proc proc proc && chroot . "$@"' sh "$@"
}
output=$(
  echo "osd_class_dir: $(inside ceph-conf --show-config-value osd_class_dir)"
  inside dash /try /tmp
  inside dash /try /
)
echo "$output"
[ "$output" = 'osd_class_dir: lib/x86_64-linux-gnu/rados-classes
started in /tmp: rados put: 0, rbd create: 95
started in /: rados put: 0, rbd create: 0' ]
