#!/usr/bin/env bash
# swtpm 0.7.1 (Debian 12) with `--tpmstate backend-uri=file://…` truncates an existing file to the size of
# its state. A disk image of 4 MiB that was made for it has about 2 KiB after the first start, so whatever
# knows the image's size, or has it mapped, is wrong from then on.
#
# Output:
#   TPM emulator version 0.7.1
#   before: 4194304 bytes
#   after: less than 65536 bytes
#
# Needs root and mmdebstrap. The first argument is a Debian mirror (default: the one of apt).
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mirror=${1:-$(apt-cache policy | sed -n 's,.* \(https\?://[^ ]*\) bookworm/main amd64.*,\1,p' | sed -n 1p)}
mmdebstrap --quiet --variant=extract --include=swtpm bookworm "$work/root" "$mirror"
cd "$work"
libraries=root/usr/lib/x86_64-linux-gnu
swtpm=(root/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2 --library-path
  "$libraries:$libraries/swtpm:root/lib/x86_64-linux-gnu" root/usr/bin/swtpm)

"${swtpm[@]}" --version | grep -o 'TPM emulator version 0\.7\.1'
truncate -s 4M state
echo "before: $(stat -c %s state) bytes"
timeout 5 "${swtpm[@]}" socket --tpm2 --tpmstate "backend-uri=file://$work/state" \
  --server type=unixio,path=socket --flags not-need-init,startup-clear >/dev/null 2>&1 || true
[ "$(stat -c %s state)" -lt 65536 ]
echo "after: less than 65536 bytes"
