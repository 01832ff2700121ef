# A guest that prints the size of its disk: one boot sector, like the tiny guest. It needs a BIOS,
# COM1, and a virtio disk in PCI slot 12 of the machine type `pc`, where the kvm hypervisor puts the
# first disk.
#
# Whenever the size changes, it prints on COM1:
#   SECTORS <n>                the capacity that the device reports, in sectors of 512 bytes
#
# A driver reads the size from the same place when the device reports a change. Rebuild sizes.img
# with `build.sh sizes` after every change.

	.code16
	.globl	_start

	.set	COM1, 0x3f8
	.set	PCI_ADDRESS, 0xcf8
	.set	PCI_DATA, 0xcfc
	.set	DISK_PORTS, 0x80006010	# bus 0, slot 12, BAR0: the device's first I/O port
	.set	CAPACITY, 0x14		# offset of the sector count from that port

_start:
	cli
	cld
	xorw	%ax, %ax
	movw	%ax, %ds
	movw	%ax, %ss
	movw	$_start, %sp

	movw	$PCI_ADDRESS, %dx
	movl	$DISK_PORTS, %eax
	outl	%eax, %dx
	movw	$PCI_DATA, %dx
	inl	%dx, %eax
	andw	$0xfffc, %ax		# clear the flag bits of the BAR
	addw	$CAPACITY, %ax
	movw	%ax, capacity_port
	sti

idle:
	hlt				# the timer wakes us 18 times a second
	movw	capacity_port, %dx
	inl	%dx, %eax
	cmpl	n_sectors, %eax
	je	idle
	movl	%eax, n_sectors
	movw	$text_sectors, %si
say:
	lodsb
	testb	%al, %al
	jz	number
	call	put
	jmp	say

number:
	movl	n_sectors, %eax
	movl	$10, %ecx
	xorw	%di, %di
1:	xorl	%edx, %edx
	divl	%ecx
	pushw	%dx
	incw	%di
	testl	%eax, %eax
	jnz	1b
2:	popw	%ax
	addb	$'0', %al
	call	put
	decw	%di
	jnz	2b
	movb	$'\r', %al
	call	put
	movb	$'\n', %al
	call	put
	jmp	idle

put:
	pushw	%ax
	movw	$COM1 + 5, %dx
1:	inb	%dx, %al
	testb	$0x20, %al
	jz	1b
	popw	%ax
	movw	$COM1, %dx
	outb	%al, %dx
	ret

text_sectors:	.asciz	"SECTORS "
capacity_port:	.word	0
n_sectors:	.long	0

	.org	510
	.word	0xaa55
