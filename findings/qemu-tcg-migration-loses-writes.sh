#!/usr/bin/env bash
# QEMU 7.2.22 (Debian 12): a live migration of an emulated (TCG) guest reports "completed", but the memory
# on the target differs from that on the source. It happens if the size of the memory is a multiple of
# 256 KiB, which every size in whole MiB is. With 8 KiB more, the memory is always the same.
# QEMU fixed this in 9.0 ("physmem: Fix migration dirty bitmap coherency with TCG memory access").
#
# The guest only counts in its own memory. The target stays paused, and both memories are compared.
#
# Output (the first number varies):
#   QEMU emulator version 7.2.22
#   -m 16384k: the memory differs after 10 of 10 migrations
#   -m 16392k: the memory differs after 0 of 10 migrations
#
# Needs root, mmdebstrap and python3. The first argument is a Debian mirror (default: the one of apt).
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

python3 - <<'PYTHON'
import json, pathlib, socket, subprocess, time

# One counter in each of 16 pages:
# cli; mov ax, 0x5000; mov ds, ax; xor bx, bx; again: inc dword [bx]; add bh, 0x10; jmp again
code = bytes.fromhex("fa b80050 8ed8 31db 66ff07 80c710 ebf8")
pathlib.Path("disk").write_bytes((code.ljust(510, b"\0") + b"\x55\xaa").ljust(1 << 20, b"\0"))


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.02)


class Qemu:
    def __init__(self, memory, *options):
        ours, theirs = socket.socketpair()
        self.process = subprocess.Popen(
            ["./qemu", "-accel", "tcg", "-m", memory, "-nodefaults", "-display", "none", *options,
             "-drive", "file=disk,format=raw,file.locking=off",
             "-chardev", f"socket,id=m,fd={theirs.fileno()}", "-mon", "m,mode=control"],
            pass_fds=[theirs.fileno()])
        theirs.close()
        self.monitor = ours.makefile("rw")
        self.ask("qmp_capabilities")

    def ask(self, command, arguments={}):
        print(json.dumps({"execute": command, "arguments": arguments}), file=self.monitor, flush=True)
        answers = map(json.loads, self.monitor)
        return next(a for a in answers if "return" in a or "error" in a)["return"]

    def counter(self):
        self.ask("pmemsave", {"val": 0x50000, "size": 4, "filename": "counter"})
        return pathlib.Path("counter").read_bytes()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()


def n_differing(memory):
    n = 0
    with Qemu(memory) as source:
        until(lambda: any(source.counter()))
        for _ in range(10):
            with Qemu(memory, "-S", "-incoming", "unix:socket") as target:
                # The guest keeps running for a few passes over its memory.
                source.ask("migrate-set-parameters", {"max-bandwidth": 1 << 20, "downtime-limit": 10})
                source.ask("migrate", {"uri": "unix:socket"})
                until(lambda: source.ask("query-migrate").get("ram", {}).get("dirty-sync-count", 0) > 3)
                source.ask("migrate-set-parameters", {"downtime-limit": 10000})
                until(lambda: source.ask("query-status")["status"] == "postmigrate")
                until(lambda: target.ask("query-status")["status"] != "inmigrate")
                assert source.ask("query-migrate")["status"] == "completed"
                n += source.counter() != target.counter()
            source.ask("cont")
    print(f"-m {memory}: the memory differs after {n} of 10 migrations")
    return n


assert n_differing("16384k") > 0
assert n_differing("16392k") == 0
PYTHON
