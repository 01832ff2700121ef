# A guest that writes to its memory faster than a migration can send it: one boot sector. It needs a
# BIOS, COM1 and 32 MiB.
#
# In each round it checks and increments a counter in every page of 30 MiB. It prints on COM1:
#   BUSY                       after its first round, and then after every 1,024th
#   CORRUPT                    a page has lost a write; it then halts
#
# Rebuild busy.img with `build.sh busy` after every change.

	.code16
	.globl	_start

	.set	COM1, 0x3f8
	.set	FIRST, 0x100000
	.set	END, 0x1f00000
	.set	PAGE, 0x1000

_start:
	cli
	cld
	xorw	%ax, %ax
	movw	%ax, %ds
	lgdt	table_pointer
	movl	%cr0, %eax
	orb	$1, %al
	movl	%eax, %cr0
	ljmp	$8, $flat

	.code32
flat:
	movw	$16, %ax
	movw	%ax, %ds
	movw	%ax, %ss
	movl	$_start, %esp
	xorl	%ecx, %ecx		# the round number

round:
	movl	$FIRST, %ebx
	leal	1(%ecx), %edi
1:	jecxz	2f			# skip the check in round 0: the BIOS leaves data in some pages
	cmpl	%ecx, (%ebx)
	jne	corrupt
2:	movl	%edi, (%ebx)
	addl	$PAGE, %ebx
	cmpl	$END, %ebx
	jb	1b
	testw	$1023, %cx
	jnz	3f
	movl	$text_busy, %esi
	call	say
3:	incl	%ecx
	jmp	round

corrupt:
	movl	$text_corrupt, %esi
	call	say
	hlt

say:
	movw	$COM1, %dx
	lodsb
	outb	%al, %dx
	cmpb	$'\n', %al
	jne	say
	ret

text_busy:
	.ascii	"BUSY\r\n"
text_corrupt:
	.ascii	"CORRUPT\r\n"

	.p2align 3
table:
	.quad	0, 0x00cf9a000000ffff, 0x00cf92000000ffff
table_pointer:
	.word	23
	.long	table

	.org	510
	.byte	0x55, 0xaa
