#!/usr/bin/env bash
# Ganeti 3.0.2 (Debian 12) accepts a percent sign in a parameter, but cannot export such an instance:
# the last step, after all disks are dumped, fails. Two percent signs are exported, and an import
# reads them as one. Its `config.ini` is written and read with Python's interpolation switched on.
#
# Output:
#   Ganeti 3.0.2
#   '50%': the export fails with ValueError
#   '50%%': an import gets '50%'
#
# Needs root and mmdebstrap. The first argument is a Debian mirror (default: the one of apt).
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mirror=${1:-$(apt-cache policy | sed -n 's,.* \(https\?://[^ ]*\) bookworm/main amd64.*,\1,p' | sed -n 1p)}
mmdebstrap --quiet --variant=extract --include=ganeti-3.0,python3 bookworm "$work/root" "$mirror"
cp /etc/passwd /etc/group "$work/root/etc"
mkdir -p "$work/root/proc" && cat /proc/stat >"$work/root/proc/stat"

PYTHONPATH=/usr/share/ganeti/3.0 chroot "$work/root" /usr/bin/python3 - <<'PYTHON' | tee "$work/output"
import os
from ganeti import backend, constants, objects, pathutils, serializer

print("Ganeti", constants.RELEASE_VERSION)
for value in ["50%", "50%%"]:
    os.makedirs(pathutils.EXPORT_DIR + "/web1.new", exist_ok=True)
    instance = objects.Instance(
        name="web1", os="noop", primary_node="node1", hypervisor="kvm", nics=[], disks=[], hvparams={},
        beparams={"maxmem": 128, "minmem": 128, "vcpus": 1},
        osparams={"root_size": value}, osparams_private=serializer.PrivateDict())
    try:
        backend.FinalizeExport(instance, [])
    except ValueError:
        print(f"{value!r}: the export fails with ValueError")
        continue
    config = objects.SerializableConfigParser.Loads(backend.ExportInfo(pathutils.EXPORT_DIR + "/web1"))
    print(f"{value!r}: an import gets {dict(config.items('os'))['root_size']!r}")
PYTHON
diff "$work/output" <(sed -n 's/^#   //p' "$0")
