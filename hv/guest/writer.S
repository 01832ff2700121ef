# A guest that notices lost writes: one boot sector that keeps writing numbered blocks with
# checksums. It needs a BIOS, COM1 and a disk of 4 MiB or more. With disk_cache=writethrough, a
# write is synced when the BIOS returns.
#
# Block n is in sector 1 + n % 256 * 31. It holds n, 126 words derived from n, and their sum. Each
# block is checked before it is overwritten, and all blocks are checked at boot.
#
# It prints on COM1:
#   BOOT <n>    a number that differs from boot to boot
#   FOUND <n>   after BOOT: n is the last block on the disk; it and the 255 before it are intact
#   ACK <n>     this block has been written
#   LOST <n>    this block is missing or damaged, or the disk failed; it then stops
#
# Rebuild writer.img with build.sh after every change.

	.code16
	.globl	_start

	.set	BLOCKS, 256
	.set	STRIDE, 31		# sectors; more than one, so that copies see scattered writes
	.set	BUFFER, 0x8000
	.set	WANTED, 0x8200
	.set	COM1, 0x3f8
	.ifndef	BURST
	.set	BURST, 16		# blocks for each timer tick; a power of two
	.endif

_start:
	cld
	xorw	%ax, %ax
	movw	%ax, %ds
	movw	%ax, %es
	movw	%ax, %ss
	movw	$_start, %sp
	movb	%dl, drive
	sti

	rdtsc
	movl	%eax, %ebp
	movw	$text_boot, %si
	call	say

	xorl	%ebp, %ebp		# ebp is the number of the current block
1:	movb	$0x42, %ah
	call	disk
	movl	BUFFER, %eax
	cmpl	last, %eax
	jbe	2f
	movl	%eax, last
2:	incw	%bp
	cmpw	$BLOCKS, %bp
	jb	1b

	movl	last, %ebp
	subl	$BLOCKS, %ebp
3:	incl	%ebp
	call	check
	cmpl	last, %ebp
	jne	3b
	movw	$text_found, %si
	call	say

write:
	subl	$BLOCKS - 1, %ebp
	call	check
	addl	$BLOCKS, %ebp
	movw	$BUFFER, %di
	call	fill
	movb	$0x43, %ah
	call	disk
	movw	$text_ack, %si
	call	say
	testw	$BURST - 1, %bp
	jnz	write
	hlt				# yield the CPU until the next timer tick (18 per second)
	jmp	write

# Generates block ebp at di. Blocks before block 1 are all zeros.
fill:
	xorl	%eax, %eax
	xorl	%ebx, %ebx
	testl	%ebp, %ebp
	jle	1f
	movl	%ebp, %eax
1:	movw	$127, %cx
2:	stosl
	addl	%eax, %ebx
	imull	$69069, %eax
	loop	2b
	movl	%ebx, (%di)
	ret

check:
	movb	$0x42, %ah
	call	disk
	movw	$WANTED, %di
	call	fill
	movw	$BUFFER, %si
	movw	$WANTED, %di
	movw	$128, %cx
	repe cmpsl
	jne	lost
	ret

# Reads (ah = 0x42) or writes (0x43) the sector of block ebp.
disk:
	movw	%bp, %bx
	movb	$0, %bh
	imulw	$STRIDE, %bx
	incw	%bx
	movw	%bx, sector
	movb	drive, %dl
	movb	$0, %al
	movw	$packet, %si
	int	$0x13
	jc	lost
	ret

lost:
	movw	$text_lost, %si
	call	say
1:	hlt
	jmp	1b

# Prints the string at si, then ebp in decimal, then a newline.
say:
	lodsb
	testb	%al, %al
	jz	1f
	call	put
	jmp	say
1:	movl	%ebp, %eax
	movl	$10, %ecx
	xorw	%di, %di
2:	xorl	%edx, %edx
	divl	%ecx
	pushw	%dx
	incw	%di
	testl	%eax, %eax
	jnz	2b
3:	popw	%ax
	addb	$'0', %al
	call	put
	decw	%di
	jnz	3b
	movb	$'\n', %al
	# falls through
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

text_boot:	.asciz	"BOOT "
text_found:	.asciz	"FOUND "
text_ack:	.asciz	"ACK "
text_lost:	.asciz	"LOST "

packet:		.byte	16, 0		# for int 0x13: one sector, to or from BUFFER
		.word	1, BUFFER, 0
sector:		.quad	0
last:		.long	0
drive:		.byte	0

	.org	510
	.word	0xaa55
