#!/usr/bin/env bash
# qemu-system-xen 7.2.22 (Debian 12), the device model of Xen's HVM guests, does not start if its VNC
# display has a password: it is built without a library for DES, which VNC's authentication needs.
# `xl create` with `vncpasswd` then only reports that the QMP connection was reset. Without a password
# the same display works.
#
# Output:
#   QEMU emulator version 7.2.22
#   without a password: exit code 0
#   with a password: Cipher backend does not support DES algorithm
#
# Needs root and mmdebstrap. The first argument is a Debian mirror (default: the one of apt).
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mirror=${1:-$(apt-cache policy | sed -n 's,.* \(https\?://[^ ]*\) bookworm/main amd64.*,\1,p' | sed -n 1p)}
mmdebstrap --quiet --variant=extract --include=qemu-system-xen bookworm "$work/root" "$mirror"
cd "$work"
qemu() {
  root/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2 \
    --library-path root/usr/lib/x86_64-linux-gnu:root/lib/x86_64-linux-gnu \
    root/usr/libexec/xen-qemu-system-i386 -L root/usr/share/qemu "$@"
}
# The accelerator qtest needs no Xen.
display() { echo quit | qemu -machine none -accel qtest -nodefaults -S -monitor stdio -vnc "unix:vnc$1" 2>&1; }

qemu --version | grep -o 'QEMU emulator version 7\.2\.22'
display '' >/dev/null
echo "without a password: exit code 0"
output=$(display ,password=on) && exit 1
echo "with a password: $(grep -o 'Cipher backend does not support DES algorithm' <<<"$output")" | grep DES
