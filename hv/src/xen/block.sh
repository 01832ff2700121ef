#!/bin/sh -e
# Xen's hotplug script for the disks of Gantry's guests. Xen's own one compares each disk with all
# others under a global lock; Gantry has made sure already that nobody else uses it, and removes the
# loop devices itself.
[ "$1" = add ] || exit 0
device=$(xenstore-read "$XENBUS_PATH/params")
if [ ! -b "$device" ]; then
  [ "$(xenstore-read "$XENBUS_PATH/mode")" = w ] || mode=--read-only
  # Without the page cache: before a migration it would keep what another node then overwrites.
  device=$(losetup --find --show --nooverlap --direct-io=on ${mode-} "$device")
fi
xenstore-write "$XENBUS_PATH/physical-device-path" "$device" \
  "$XENBUS_PATH/physical-device" "$(stat -L -c %t:%T "$device")" \
  "$XENBUS_PATH/hotplug-status" connected
