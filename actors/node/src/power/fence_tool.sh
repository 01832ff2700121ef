#!/bin/sh
# Fence agents put credentials on the command lines of ipmitool and the SNMP tools, where every user
# can read them. So they get a placeholder, and call this script under the name of the tool. It drops
# the options with that placeholder, and passes the real values from its environment.
set -eu
tool=${0##*/}

n_left=$#
while [ "$n_left" -gt 0 ]; do
  if [ "$n_left" -gt 1 ] && [ "$2" = gantry-hidden-value ]; then
    shift 2
    n_left=$((n_left - 2))
  else
    set -- "$@" "$1"
    shift
    n_left=$((n_left - 1))
  fi
done

if [ "$tool" = ipmitool ]; then
  IPMI_PASSWORD=${FENCE_PASSWORD-} exec ipmitool -E "$@"
fi

# The file has no name by the time that it has any content.
config=$(mktemp -p /dev/shm)
exec 3>"$config"
rm "$config"
setting() { [ -z "$2" ] || printf '%s %s\n' "$1" "$2" >&3; }
setting defCommunity "${FENCE_COMMUNITY-}"
setting defAuthPassphrase "${FENCE_PASSWORD-}"
setting defPrivPassphrase "${FENCE_SNMP_PRIV_PASSWD-}"
# snmp.conf in this directory is a link to /dev/fd/3.
SNMPCONFPATH=${0%/*} exec "$tool" "$@"
