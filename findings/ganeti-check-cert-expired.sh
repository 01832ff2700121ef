#!/usr/bin/env bash
# `check-cert-expired` of Debian 12's Ganeti 3.0.2 gives the exit code of a valid certificate for an expired one.
# The package's version of the function that it calls needs one more argument, and the tool treats that error as
# "not expired". Ganeti's own source has no such argument.
#
# Output:
#   Ganeti 3.0.2
#   openssl: Certificate will expire
#   Unable to check /old.pem: VerifyX509Certificate() missing 1 required positional argument: 'check_strength'
#   exit code 1
#
# Needs root, mmdebstrap and openssl. The first argument is a Debian mirror (default: the one of apt).
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mirror=${1:-$(apt-cache policy | sed -n 's,.* \(https\?://[^ ]*\) bookworm/main amd64.*,\1,p' | sed -n 1p)}
mmdebstrap --quiet --variant=extract --include=ganeti-3.0,python3 bookworm "$work/root" "$mirror"
cp /etc/passwd /etc/group "$work/root/etc"
mkdir -p "$work/root/proc" && cat /proc/stat >"$work/root/proc/stat"

# It has ended a day before it was made.
openssl req -new -newkey rsa:2048 -nodes -subj /CN=old -keyout "$work/key" -out "$work/request" 2>/dev/null
openssl x509 -req -in "$work/request" -signkey "$work/key" -days -1 -out "$work/root/old.pem" 2>/dev/null
python() { PYTHONPATH=/usr/share/ganeti/3.0 chroot "$work/root" /usr/bin/python3 "$@"; }
{
  python -c 'from ganeti import constants; print("Ganeti", constants.RELEASE_VERSION)'
  echo "openssl: $(openssl x509 -checkend 0 -in "$work/root/old.pem")"
  python /usr/share/ganeti/3.0/check-cert-expired /old.pem 2>&1 || echo "exit code $?"
} | tee "$work/output"
diff "$work/output" <(sed -n 's/^#   //p' "$0")
