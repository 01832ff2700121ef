#!/usr/bin/env bash
# QEMU 7.2.22 (Debian 12), emulating AMD's SVM: an external interrupt that a hypervisor injects through
# EVENTINJ can be delivered a second time if the nested guest is still running when QEMU next leaves its
# CPU loop, even though its interrupts are disabled. Here the switch between two CPUs does that.
# QEMU 11.1.3 does the same. helper_vmrun() leaves the vector in
# exception_index after it has delivered it. Linux guests of an emulated Xen then fail at random.
#
# The guest only counts its interrupts, loops, and returns to its hypervisor, which prints the count.
#
# Output (the last number varies):
#   QEMU emulator version 7.2.22
#   a software interrupt arrives twice in 0 of 10 runs
#   an external interrupt arrives twice in 4 of 10 runs
#
# Needs root, mmdebstrap and binutils. The first argument is a Debian mirror (default: the one of apt).
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mirror=${1:-$(apt-cache policy | sed -n 's,.* \(https\?://[^ ]*\) bookworm/main amd64.*,\1,p' | sed -n 1p)}
mmdebstrap --quiet --variant=extract --include=qemu-system-x86 bookworm "$work/root" "$mirror"
cd "$work"
lib=root/usr/lib/x86_64-linux-gnu
cat >qemu <<SHELL
#!/bin/sh
QEMU_MODULE_DIR=$lib/qemu exec root/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2 \\
  --library-path $lib:root/lib/x86_64-linux-gnu root/usr/bin/qemu-system-x86_64 \\
  -L root/usr/share/qemu -L root/usr/share/seabios "\$@"
SHELL
chmod +x qemu
./qemu --version | grep -o 'QEMU emulator version 7\.2\.22'

cat >svm.S <<'ASSEMBLY'
        .code32
        .set VMCB, 0x200000
        .set IDT, 0x202000
        .set COUNT, 0x203000
        .long 0x1badb002, 0, -0x1badb002
        .globl _start
_start: lgdt gdtr
        mov $0xc0000080, %ecx; rdmsr; or $0x1000, %eax; wrmsr       # EFER.SVME
        mov $0xc0010117, %ecx; mov $0x201000, %eax; wrmsr           # the host's save area
        mov $handler, %eax
        mov %ax, IDT + 0x200; movl $0x8e000008, IDT + 0x202; shr $16, %eax; mov %ax, IDT + 0x206
        movl $3, VMCB + 0x10                                        # intercept VMRUN and VMMCALL
        movl $1, VMCB + 0x58                                        # ASID
        movl $0x80000040 | TYPE << 8, VMCB + 0xa8                     # inject interrupt 0x40
        .irp segment, 0x400, 0x410, 0x420, 0x430
        movl $0x0c930010, VMCB + \segment; movl $-1, VMCB + \segment + 4
        .endr
        movl $0x0c9b0008, VMCB + 0x410
        movl $23, VMCB + 0x464; movl $gdt, VMCB + 0x468
        movl $0x7ff, VMCB + 0x484; movl $IDT, VMCB + 0x488
        movl $0x1000, VMCB + 0x4d0; movl $0x11, VMCB + 0x558; movl $2, VMCB + 0x570
        movl $guest, VMCB + 0x578; movl $0x300000, VMCB + 0x5d8
        mov $VMCB, %eax; vmrun
        mov COUNT, %al; add $'0', %al; out %al, $0xe9
        out %al, $0xf4
guest:  mov $100000000, %ecx
1:      loop 1b
        vmmcall
handler: incl COUNT; iret
gdt:    .quad 0, 0x00cf9b000000ffff, 0x00cf93000000ffff
gdtr:   .word 23; .long gdt
ASSEMBLY

delivered() {
  as --32 --defsym TYPE="$2" svm.S -o svm.o && ld -m elf_i386 -N -Ttext 0x100000 --no-warn-rwx-segments svm.o -o svm
  # The device that ends QEMU always gives an odd exit code.
  counts=$(for _ in $(seq 10); do
    timeout 120 ./qemu -accel tcg,thread=single -smp 2 -cpu max -nodefaults -display none -no-reboot -kernel svm \
      -debugcon stdio -device isa-debug-exit,iobase=0xf4 || true
  done)
  [[ $counts =~ ^[12]{10}$ ]]
  twice=${counts//1/}
  echo "$1 interrupt arrives twice in ${#twice} of 10 runs"
}
delivered 'a software' 4
[ -z "$twice" ]
delivered 'an external' 0
[ -n "$twice" ]
