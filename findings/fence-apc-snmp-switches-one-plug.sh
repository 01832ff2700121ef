#!/usr/bin/env bash
# fence-agents 4.12.1: all agents accept several plugs, for a machine with two power supplies. But
# fence_apc_snmp resolves only the first one to an outlet, and uses that for the others too. It reports
# success and then OFF, while the second outlet still has power. The PDU here is net-snmp's snmpd.
#
# Output:
#   off 3,4: Success: Powered OFF
#   status 3,4: Status: OFF
#   status 3: Status: OFF
#   status 4: Status: ON
#
# Needs Debian 12 with snmp, python3-pexpect and python3-pycurl.
set -euo pipefail

script=$(realpath "$0")
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT
cd "$work"
apt-get download -qq fence-agents=4.12.1-1 'snmpd=5.9.3*' 2>/dev/null
for package in *.deb; do dpkg-deb -x "$package" .; done

# The outlets of an APC MasterSwitch; 1 is on.
outlets=.1.3.6.1.4.1.318.1.1.4.4.2.1.3
cat >pdu.conf <<CONF
rwcommunity private 127.0.0.1
override -rw $outlets.3 integer 1
override -rw $outlets.4 integer 1
CONF
export SNMP_PERSISTENT_DIR=$work/snmp MIBS=
usr/sbin/snmpd -f -C -c "$work/pdu.conf" -I -smux -Lf "$work/log" udp:127.0.0.1:16161 &
snmpget -v 1 -c private -r 30 127.0.0.1:16161 $outlets.3 >/dev/null 2>&1

agent() {
  echo "$1 $2: $(PYTHONPATH=usr/share/fence usr/sbin/fence_apc_snmp -a 127.0.0.1 -u 16161 -c private -o "$1" -n "$2")"
}
{ agent off 3,4; agent status 3,4; agent status 3; agent status 4; } | tee output
diff output <(sed -n 's/^#   //p' "$script")
