"""The daemons' environment: namespaces, networks and small file systems that disappear with the tool.

As root, the tool runs in its own PID and mount namespaces. The kernel then removes daemons, mounts and
networks even if the tool is killed. Without root, the daemons share the machine's loopback device.
"""

import ctypes
import os
import random
import signal
import subprocess
import sys

CLONE_NEWNS = 0x00020000
CLONE_NEWPID = 0x20000000
PR_SET_PDEATHSIG = 1
# All daemons use the same port, on different addresses.
PORT = 1811
# Large enough for a log of a few thousand jobs, and small enough to fill quickly.
STATE_DIR_MIB = 128
# For the jobs of hours.
LONG_RUN_STATE_DIR_MIB = 1024


def run(argv, seconds=60, **options):
    """Runs a system command that must succeed."""
    result = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=seconds, **options)
    if result.returncode != 0:
        raise RuntimeError(f"{' '.join(argv)} ended with {result.returncode}: {result.stderr.strip()}")
    return result.stdout


def isolate():
    """Continues in new namespaces; returns False if the system does not allow that."""
    libc = ctypes.CDLL(None, use_errno=True)
    if os.geteuid() != 0 or libc.unshare(CLONE_NEWNS | CLONE_NEWPID) != 0:
        return False
    child = os.fork()
    if child:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, lambda received, _frame: os.kill(child, received))
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        sys.exit(code if code >= 0 else 128 - code)
    libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    run(["mount", "--make-rprivate", "/"])
    run(["mount", "-t", "proc", "proc", "/proc"])
    # libfaketime and `ip` leave files in these directories if the tool is killed.
    for directory in ("/dev/shm", "/run/netns"):
        os.makedirs(directory, exist_ok=True)
        run(["mount", "-t", "tmpfs", "tmpfs", directory])
    return True


class SharedMachine:
    """Puts all nodes on the loopback device, where packets cannot be dropped in one direction only."""

    can_cut = False

    def __init__(self):
        # All of 127.0.0.0/8 belongs to this machine.
        self.prefix = f"127.{random.randrange(64, 192)}.{random.randrange(256)}"

    def address(self, node):
        return f"{self.prefix}.{node}:{PORT}"

    def command_prefix(self, _node):
        return []

    def reconnect(self, node):
        pass

    def close(self):
        pass


class Machines:
    """Gives each node a network namespace, and connects them with a bridge in a further namespace."""

    can_cut = True

    def __init__(self, n_nodes):
        self.names = [f"attack{node}" for node in range(n_nodes + 1)]
        run(["ip", "netns", "add", self.names[0]])
        run(["ip", "-n", self.names[0], "link", "add", "bridge", "type", "bridge"])
        run(["ip", "-n", self.names[0], "link", "set", "bridge", "up"])
        for node in range(1, n_nodes + 1):
            self.connect(node)

    def connect(self, node):
        switch, name, port = self.names[0], self.names[node], f"port{node}"
        run(["ip", "netns", "add", name])
        run(["ip", "-n", switch, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", name])
        run(["ip", "-n", switch, "link", "set", port, "master", "bridge", "up"])
        run(["ip", "-n", name, "address", "add", f"10.77.0.{node}/24", "dev", "eth0"])
        run(["ip", "-n", name, "link", "set", "lo", "up"])
        run(["ip", "-n", name, "link", "set", "eth0", "up"])

    def address(self, node):
        return f"10.77.0.{node}:{PORT}"

    def command_prefix(self, node):
        """Returns the command prefix that runs a program in the node's network namespace."""
        return ["nsenter", f"--net=/run/netns/{self.names[node]}", "--"]

    def cut(self, node, direction):
        """Drops all packets that a node receives (`input`) or sends (`output`)."""
        chain = f"chain cut {{ type filter hook {direction} priority 0; policy drop; }}"
        run(self.command_prefix(node) + ["nft", f"table inet attack {{ {chain} ; }}"])

    def reconnect(self, node):
        subprocess.run(self.command_prefix(node) + ["nft", "delete", "table", "inet", "attack"], capture_output=True)

    def close(self):
        for name in self.names:
            subprocess.run(["ip", "netns", "delete", name], capture_output=True)


def mount_small(directory, size_mib):
    """Mounts a small tmpfs on an empty directory."""
    run(["mount", "-t", "tmpfs", "-o", f"mode=700,size={size_mib}m", "tmpfs", directory])


def unmount(directory, keep):
    """Unmounts the tmpfs. With `keep`, its files are copied to the directory."""
    copy = f"{directory}.kept"
    if keep:
        run(["cp", "-a", directory, copy])
    run(["umount", "--lazy", directory])
    if keep:
        os.rmdir(directory)
        os.rename(copy, directory)
