#!/usr/bin/env bash
# GlusterFS 10.3 (Debian 12): on a FUSE mount, fallocate with FALLOC_FL_ZERO_RANGE succeeds and leaves the
# data as they were. Programs that use it to write zeros, as QEMU does, keep old content without an error.
# Punching a hole works. Linux passes this request to FUSE file systems since 5.13; seen with 6.1 and 7.3.
#
# The volume is one local directory, without a server.
#
# Output:
#   glusterfs 10.3
#   --zero-range: exit 0, 0 of 65536 bytes are zero
#   --punch-hole: exit 0, 65536 of 65536 bytes are zero
#
# Needs root, /dev/fuse and mmdebstrap. The first argument is a Debian mirror (default: the one of apt).
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mirror=${1:-$(apt-cache policy | sed -n 's,.* \(https\?://[^ ]*\) bookworm/main amd64.*,\1,p' | sed -n 1p)}
mmdebstrap --quiet --variant=extract --include=glusterfs-client=10.3-5,coreutils,util-linux,dash,mount \
  bookworm "$work/root" "$mirror"
cd "$work/root"
mkdir -p brick mnt dev proc run var/run/gluster var/log/glusterfs
printf '%s\n' 'volume brick' 'type storage/posix' 'option directory /brick' 'end-volume' >volume
cat >try <<'SHELL'
/usr/sbin/glusterfs --version | head -n 1
/usr/sbin/glusterfs --volfile /volume /mnt
for way in --zero-range --punch-hole; do
  head -c 65536 /dev/zero | tr '\0' x >/mnt/file && sync /mnt/file
  fallocate $way --length 65536 /mnt/file
  echo "$way: exit $?, $(tr -d x </mnt/file | wc -c) of 65536 bytes are zero"
done
SHELL
# The mounts and the client end with these namespaces.
output=$(unshare --mount --pid --fork sh -c \
  'mount --bind /dev dev && mount -t proc proc proc && chroot . /bin/dash /try')
echo "$output"
[ "$output" = 'glusterfs 10.3
--zero-range: exit 0, 0 of 65536 bytes are zero
--punch-hole: exit 0, 65536 of 65536 bytes are zero' ]
