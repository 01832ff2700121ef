#!/usr/bin/env bash
# QEMU 7.2.22 (Debian 12) empties the VLAN filter of a virtio-net card when it loads a migrated guest. The
# guest does not know, so its VLAN interfaces receive nothing from then on. With `ctrl_vlan=off` the card
# has no filter, and accepts all VLANs before and after.
#
# Output:
#   ctrl_vlan=on: before [0, 300], after []
#   ctrl_vlan=off: before all, after all
#
# Needs Debian 12 with the libraries and firmware of its QEMU, python3 and cpio.
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
apt-get -qq download qemu-system-{x86,common}'=1:7.2+dfsg-7+deb12u18*' 'busybox-static=1:1.35.0*' \
  linux-image-6.1.0-59-cloud-amd64 2>/dev/null
for package in *.deb; do dpkg -x "$package" root; done

modules='virtio_ring virtio virtio_pci_legacy_dev virtio_pci_modern_dev virtio_pci failover net_failover
  virtio_net llc stp garp mrp 8021q'
mkdir guest
cp root/bin/busybox guest
echo '#!/busybox sh' >guest/init
for module in $modules; do
  find root -name "$module.ko" -exec cp {} guest ';'
  echo "/busybox insmod /$module.ko" >>guest/init
done
cat >>guest/init <<'SHELL'
/busybox ip link set eth0 up
/busybox ip link add link eth0 name v300 type vlan id 300
echo READY
/busybox sleep 1000
SHELL
chmod +x guest/init
(cd guest && find . | cpio -o -H newc --quiet) >initrd

export QEMU_MODULE_DIR=$work/root/usr/lib/x86_64-linux-gnu/qemu
timeout 600 python3 - <<'PYTHON' | tee seen
import glob, json, pathlib, subprocess, time

def start(setting, *more):
    words = f"""root/usr/bin/qemu-system-x86_64 -L /usr/share/qemu -L /usr/share/seabios -nodefaults -display none
        -qmp stdio -serial file:console -kernel {glob.glob('root/boot/vmlinuz*')[0]} -initrd initrd
        -netdev user,id=net,restrict=on -device virtio-net-pci,netdev=net,romfile=,{setting} -append""".split()
    qemu = subprocess.Popen([*words, "console=ttyS0 quiet cryptomgr.notests no_timer_check", *more],
                            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    def ask(command, **arguments):
        print(json.dumps({"execute": command, "arguments": arguments}), file=qemu.stdin, flush=True)
        return next((line["return"] for line in map(json.loads, qemu.stdout) if "return" in line), None)
    assert ask("qmp_capabilities") == {}
    return ask

def until(condition):
    while not condition():
        time.sleep(0.2)

def vlan_filter(ask):
    [card] = ask("query-rx-filter")
    return "all" if card["vlan"] == "all" else sorted(card["vlan-table"])

for setting in ["ctrl_vlan=on", "ctrl_vlan=off"]:
    source = start(setting)
    until(lambda: b"READY" in pathlib.Path("console").read_bytes())
    before = vlan_filter(source)
    target = start(setting, "-incoming", "unix:socket")
    source("migrate", uri="unix:socket")
    until(lambda: target("query-status")["running"])
    print(f"{setting}: before {before}, after {vlan_filter(target)}")
    source("quit")
    target("quit")
PYTHON
diff seen - <<'END'
ctrl_vlan=on: before [0, 300], after []
ctrl_vlan=off: before all, after all
END
