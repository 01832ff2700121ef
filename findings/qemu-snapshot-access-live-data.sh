#!/usr/bin/env bash
# QEMU 7.2.22 (Debian 12): a `snapshot-access` node returns data that was written after the snapshot. It happens
# if a read begins in a cluster that `copy-before-write` has saved and reaches one that it has not. A backup that
# reads more than 64 KiB at once is then inconsistent, without any error. A read within the cluster is correct.
# The cause is the last return value of hbitmap_status(), which later versions have corrected.
#
# Output:
#   qemu-storage-daemon version 7.2.22
#   reading 64k: the snapshot begins with aa (written before it)
#   reading 128k: the snapshot begins with bb (written after it)
#
# Needs root, mmdebstrap and python3. The first argument is a Debian mirror (default: the one of apt).
set -euo pipefail

work=$(mktemp -d)
trap 'kill $(cat "$work/pid" 2>/dev/null) 2>/dev/null; rm -rf "$work"' EXIT
mirror=${1:-$(apt-cache policy | sed -n 's,.* \(https\?://[^ ]*\) bookworm/main amd64.*,\1,p' | sed -n 1p)}
mmdebstrap --quiet --variant=extract --include=qemu-utils,qemu-system-common bookworm "$work/root" "$mirror"
cd "$work"
run() {
  root/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2 \
    --library-path root/usr/lib/x86_64-linux-gnu:root/lib/x86_64-linux-gnu "root/usr/bin/$1" "${@:2}"
}
run qemu-storage-daemon --version | grep -o 'qemu-storage-daemon version 7\.2\.22'

truncate -s 1M disk scratch
run qemu-io -f raw -c 'write -q -P 0xaa 0 1M' disk
run qemu-storage-daemon --daemonize --pidfile "$work/pid" \
  --blockdev file,node-name=disk,filename=disk --blockdev file,node-name=scratch,filename=scratch \
  --blockdev copy-before-write,node-name=live,file=disk,target=scratch \
  --blockdev snapshot-access,node-name=snapshot,file=live \
  --nbd-server "addr.type=unix,addr.path=$work/nbd" \
  --export nbd,id=live,node-name=live,writable=on --export nbd,id=snapshot,node-name=snapshot
run qemu-io -f raw -c 'write -q -P 0xbb 0 4k' 'nbd+unix:///live?socket=nbd'

# Without structured replies, so that the server does not split the read at the end of an extent.
python3 - <<'PYTHON'
import socket, struct

server = socket.socket(socket.AF_UNIX)
server.connect("nbd")
answers = server.makefile("rb")
answers.read(18)
server.sendall(struct.pack(">I8sII8s", 3, b"IHAVEOPT", 1, 8, b"snapshot"))
answers.read(10)
for kib, expected, when in (64, 0xAA, "before"), (128, 0xBB, "after"):
    server.sendall(struct.pack(">IHHQQI", 0x25609513, 0, 0, 0, 0, kib << 10))
    assert answers.read(16)[4:8] == bytes(4)
    assert answers.read(kib << 10)[0] == expected
    print(f"reading {kib}k: the snapshot begins with {expected:x} (written {when} it)")
PYTHON
