#!/usr/bin/env bash
# OVMF 2022.11 (Debian 12) finds no disk behind QEMU's LSI, MegaRAID, Fusion MPT and PVSCSI controllers,
# and neither program warns about it. So a UEFI guest from VMware, or one with Proxmox's default
# controller, ends in the UEFI shell although QEMU emulates its controller. Only virtio-scsi works.
#
# The same disk is attached to each controller, and the UEFI shell lists the block devices that it has.
#
# Output:
#   ovmf 2022.11
#   virtio-scsi-pci: found
#   lsi53c895a: not found
#   megasas: not found
#   mptsas1068: not found
#   pvscsi: not found
#
# Needs root and mmdebstrap. The first argument is a Debian mirror (default: the one of apt).
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mirror=${1:-$(apt-cache policy | sed -n 's,.* \(https\?://[^ ]*\) bookworm/main amd64.*,\1,p' | sed -n 1p)}
mmdebstrap --quiet --variant=extract --include=qemu-system-x86,ovmf bookworm "$work/root" "$mirror"
cd "$work"
zcat root/usr/share/doc/ovmf/changelog.Debian.gz | sed -n '1s/^edk2 (\(2022\.11\)-.*/ovmf \1/p' | grep .

controllers=(virtio-scsi-pci lsi53c895a megasas mptsas1068 pvscsi)
first_slot=4
truncate -s 8M disk
options=()
for index in "${!controllers[@]}"; do
  options+=(-device "${controllers[index]},id=scsi$index,addr=$((first_slot + index))"
    -drive "if=none,id=disk$index,format=raw,readonly=on,file=disk"
    -device "scsi-hd,bus=scsi$index.0,drive=disk$index")
done
mkdir script
printf 'connect -r\r\nmap -r\r\nreset -s\r\n' >script/startup.nsh

lib=root/usr/lib/x86_64-linux-gnu
QEMU_MODULE_DIR=$lib/qemu timeout 300 root/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2 \
  --library-path "$lib:root/lib/x86_64-linux-gnu" root/usr/bin/qemu-system-x86_64 \
  -L root/usr/share/qemu -accel tcg -m 256 -nodefaults -display none -serial file:console \
  -drive if=pflash,format=raw,readonly=on,file=root/usr/share/OVMF/OVMF_CODE_4M.fd \
  -drive if=pflash,format=raw,file=root/usr/share/OVMF/OVMF_VARS_4M.fd \
  -drive if=none,id=script,format=raw,readonly=on,file=fat:script \
  -device virtio-blk-pci,drive=script,addr=3 "${options[@]}"

for index in "${!controllers[@]}"; do
  result='not found'
  if grep -qaF "Pci(0x$((first_slot + index)),0x0)/Scsi" console; then result=found; fi
  echo "${controllers[index]}: $result"
done | tee results
[ "$(grep -v 'not found' results)" = 'virtio-scsi-pci: found' ]
