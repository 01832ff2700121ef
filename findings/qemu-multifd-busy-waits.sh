#!/usr/bin/env bash
# QEMU 7.2.22 (Debian 12) keeps a core busy during a migration with `multifd` whenever the receiver or the
# network is slower than the sender: it polls for a free channel instead of sleeping. Without `multifd`, the
# same migration uses next to no CPU time.
#
# Output:
#   multifd off: the sender is mostly idle
#   multifd on: the sender stays busy
#
# Needs Debian 12 with the libraries and firmware of its QEMU, and python3.
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
apt-get -qq download qemu-system-{x86,common}'=1:7.2+dfsg-7+deb12u18*' 2>/dev/null
for package in *.deb; do dpkg -x "$package" root; done
head -c 200M /dev/urandom >memory

export QEMU_MODULE_DIR=$work/root/usr/lib/x86_64-linux-gnu/qemu
timeout 120 python3 - <<'PYTHON' | tee seen
import json, os, socket, subprocess, threading, time

def read_slowly(connection):
    while connection.recv(65536):
        time.sleep(0.02)

def accept(listener):
    while True:
        threading.Thread(target=read_slowly, args=[listener.accept()[0]], daemon=True).start()

def cpu_seconds(pid):
    fields = open(f"/proc/{pid}/stat").read().rsplit(")")[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

listener = socket.socket(socket.AF_UNIX)
listener.bind("socket")
listener.listen()
threading.Thread(target=accept, args=[listener], daemon=True).start()

for name, state in [("off", False), ("on", True)]:
    words = """root/usr/bin/qemu-system-x86_64 -L /usr/share/qemu -L /usr/share/seabios -nodefaults -display none -S
        -qmp stdio -m 200M -object memory-backend-file,id=ram,size=200M,mem-path=memory -machine memory-backend=ram"""
    qemu = subprocess.Popen(words.split(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    def ask(command, **arguments):
        print(json.dumps({"execute": command, "arguments": arguments}), file=qemu.stdin, flush=True)
        return next(line["return"] for line in map(json.loads, qemu.stdout) if "return" in line)
    ask("qmp_capabilities")
    ask("migrate-set-capabilities", capabilities=[{"capability": "multifd", "state": state}])
    ask("migrate-set-parameters", **{"max-bandwidth": 1 << 40})
    ask("migrate", uri="unix:socket")
    time.sleep(2)
    before = cpu_seconds(qemu.pid)
    time.sleep(5)
    cores = (cpu_seconds(qemu.pid) - before) / 5
    assert ask("query-migrate")["status"] == "active"
    verdict = "is mostly idle" if cores < 0.1 else "stays busy" if cores > 0.2 else f"uses {cores} cores"
    print(f"multifd {name}: the sender {verdict}")
    qemu.kill()
    qemu.wait()
PYTHON
diff seen - <<'END'
multifd off: the sender is mostly idle
multifd on: the sender stays busy
END
