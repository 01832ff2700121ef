# The boot sector of the test guest. It copies the following sectors of its disk into memory, and
# enters Linux as the kernel's arch/x86/boot.rst describes. boot_disk.rs fills in the table below and
# the kernel's header.
#
# After every change: hv/guest/build.sh ../../cli/qualify/src/image/loader

	.code16
	.globl	_start

	.set	BUFFER, 0x8000
	.set	CHUNK, 64		# sectors; they fill the first segment from BUFFER on
	.set	SETUP_SEGMENT, 0x1000
	.set	HEAP_END, 0xe000

_start:
	cld
	xorw	%ax, %ax
	movw	%ax, %ds
	movw	%ax, %es
	movw	%ax, %ss
	movw	$_start, %sp
	movb	%dl, drive
	sti
	movw	$extents, %bp

next_extent:
	cmpl	$0, 4(%bp)
	je	enter_linux
next_chunk:
	movw	$CHUNK, count
	movw	$packet, %si
	movb	drive, %dl
	movb	$0x42, %ah
	int	$0x13
	jc	fail
	addl	$CHUNK, sector

	movl	(%bp), %eax		# a descriptor has its base in three pieces
	movw	%ax, target + 2
	shrl	$16, %eax
	movb	%al, target + 4
	movb	%ah, target + 7
	movw	$descriptors, %si
	movw	$CHUNK * 256, %cx	# words
	movb	$0x87, %ah
	int	$0x15
	jc	fail

	addl	$CHUNK * 512, (%bp)
	decl	4(%bp)
	jnz	next_chunk
	addw	$8, %bp
	jmp	next_extent

enter_linux:
	cli
	movw	$SETUP_SEGMENT, %ax
	movw	%ax, %ds
	movw	%ax, %es
	movw	%ax, %fs
	movw	%ax, %gs
	movw	%ax, %ss
	movw	$HEAP_END, %sp
	ljmp	$SETUP_SEGMENT + 0x20, $0

fail:
	int	$0x18			# the BIOS reports that this disk does not boot

drive:		.byte	0
packet:		.byte	16, 0		# for int 0x13
count:		.word	0
		.word	BUFFER, 0
sector:		.quad	1

descriptors:	.quad	0, 0		# for int 0x15
		.word	0xffff, BUFFER
		.byte	0, 0x93, 0, 0
target:		.word	0xffff, 0
		.byte	0, 0x93, 0, 0
		.quad	0, 0

# Pairs of an address and a number of chunks, 32 bits each. A pair without chunks is the last.
	.org	0x180
extents:

	.org	510
	.word	0xaa55
