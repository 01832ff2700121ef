#!/usr/bin/env bash
# GlusterFS 11.1 (Debian 13): in a volume with sharding, which the profile `virt` turns on, lseek with
# SEEK_DATA fails with EOPNOTSUPP. lseek(2) does not list that error: a file system that cannot find holes
# is to report the whole file as data. The same volume answers without sharding.
#
# In such a volume, each fallocate also adds its length to the blocks of the file, even if that space is
# allocated already. So `du` shows a multiple of the file's size.
#
# Output:
#   glusterfs 11.1
#   features.shard off: SEEK_DATA: 0; 8 MiB, allocated three times, take 8 MiB
#   features.shard on: SEEK_DATA: EOPNOTSUPP; 8 MiB, allocated three times, take 24 MiB
#
# Needs root, /dev/fuse, iproute2 and mmdebstrap. The first argument is a Debian mirror (default: the one of apt).
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mirror=${1:-$(apt-cache policy | sed -n 's,.* \(https\?://[^ ]*\) bookworm/main amd64.*,\1,p' | sed -n 1p)}
mmdebstrap --quiet --variant=extract --include=base-files,coreutils,dash,mount,python3,glusterfs-server=11.1-6 \
  trixie "$work/root" "$mirror"
cd "$work/root"
mkdir -p dev proc run/gluster var/log/glusterfs
cat >probe.py <<'PYTHON'
import errno
import os
import sys

file = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
for _ in range(3):
    os.posix_fallocate(file, 0, 8 << 20)
used_mib = os.fstat(file).st_blocks >> 11
os.write(file, b"data")
os.fsync(file)
try:
    offset = os.lseek(file, 0, os.SEEK_DATA)
except OSError as error:
    offset = "EOPNOTSUPP" if error.errno == errno.EOPNOTSUPP else error
print(f"SEEK_DATA: {offset}; 8 MiB, allocated three times, take {used_mib} MiB")
PYTHON
cat >try <<'SHELL'
glusterfs --version | head -n 1
glusterd
for shard in off on; do
  {
    gluster --mode=script volume create $shard-volume 192.0.2.1:/brick-$shard force
    gluster --mode=script volume set $shard-volume features.shard $shard
    gluster --mode=script volume start $shard-volume
    mkdir /$shard && glusterfs --volfile-server=192.0.2.1 --volfile-id=$shard-volume /$shard
  } >/dev/null
  echo "features.shard $shard: $(python3 /probe.py /$shard/file)"
done
SHELL
# The mounts and the daemons end with these namespaces. Gluster refuses bricks on loopback.
output=$(unshare --net --mount --pid --fork sh -c \
  'ip link set lo up && ip link add br0 up type bridge && ip address add 192.0.2.1/24 dev br0 &&
   mount --bind /dev dev && mount -t proc proc proc && chroot . dash /try')
echo "$output"
[ "$output" = 'glusterfs 11.1
features.shard off: SEEK_DATA: 0; 8 MiB, allocated three times, take 8 MiB
features.shard on: SEEK_DATA: EOPNOTSUPP; 8 MiB, allocated three times, take 24 MiB' ]
