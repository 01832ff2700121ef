# writer.S with 18 blocks a second, which leaves an emulated node time for other work.

	.set	BURST, 1
	.include "writer.S"
