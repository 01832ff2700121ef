#!/bin/sh
# DRBD's usermode helper while Gantry's automatic failover is on. The daemon writes this file.
#
# The kernel calls it with `fence-peer` when a primary replica has lost its peer, and suspends
# writes until it exits. The daemon sends the exit code once the cluster has recorded the loss.

directory=/run/gantry-drbd
resource=${DRBD_RESOURCE:-${2-}}
# The name of a resource in Ganeti's style is not that of its disk.
[ ! -f "$directory-owners/$resource" ] || resource=$(cat "$directory-owners/$resource")

if [ "$1" = fence-peer ]; then
  case $resource in ????????-????-????-????-????????????)
    # The pipe is renamed only after it is open, so a renamed pipe without a reader is stale.
    until mkfifo -m 600 "$directory/$$"; do
      rm -f "$directory/$$"
      sleep 1
    done
    exec 3<>"$directory/$$"
    mv "$directory/$$" "$directory/$resource.$$"
    read -r code <&3
    exit "$code"
    ;;
  esac
fi

exec "$(cat "$directory/helper")" "$@"
