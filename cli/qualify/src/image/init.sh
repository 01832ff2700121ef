#!/bin/busybox sh
# The first process of a test guest. It answers the requests that guest.rs writes to its console,
# and between them keeps writing and verifying.
#
#   request   qualify ID VERB [ARGUMENT...]
#   answer    qualified ID ok [VALUE...]    or    qualified ID failed WORD
#
# The guest's area of its disk has a ring of numbered blocks, the number of the latest one, and from
# its second MiB on random data. Every read and write bypasses the guest's cache.
#
# shellcheck disable=SC3028,SC3045,SC3060 # BusyBox has EPOCHREALTIME, read -t and ${a/b/c}

RING_BLOCKS=32

set_up() {
    export PATH=/bin
    /bin/busybox mkdir -p /proc
    /bin/busybox mount -t proc proc /proc
    # This needs /proc/mounts.
    [ "$0" = /init ] || /bin/busybox mount -o remount,rw /
    /bin/busybox mkdir -p /dev /tmp
    /bin/busybox --install -s /bin
    # A container may not mount anything, and then keeps its copy of the data on its disk.
    mount -t tmpfs -o size=100% tmp /tmp
    rm -f /tmp/copy
    disk=/area
    if [ "$0" = /init ]; then
        mount -t devtmpfs dev /dev
        for module in /modules/*; do insmod "$module"; done
        until disk=$(ls /dev/vda || ls /dev/xvda); do sleep 0.1; done
    fi
    stty -echo
    boot=$(od -An -N4 -tu4 /dev/urandom | tr -d ' ')
}

# numbers FIRST LAST: prints these blocks. Each has 256 lines of 16 bytes that no other block has.
numbers() {
    seq $((seed * 1000000000 + $1 * 256)) $((seed * 1000000000 + $2 * 256 + 255))
}

# read_blocks FIRST COUNT and write_blocks FIRST count in blocks of 4 KiB from the area's start.
read_blocks() {
    dd if="$disk" bs=4096 skip=$((start * 256 + $1)) count="$2" iflag=direct
}

write_blocks() {
    dd of="$disk" bs=4096 seek=$((start * 256 + $1)) iflag=fullblock oflag=direct conv=notrunc,fsync
}

# A block counts as written once its number is on the disk too.
acknowledge() {
    printf '%-4095s\n' "$1" | write_blocks $RING_BLOCKS && written=$1
}

write_next_block() {
    next=$((written + 1)) old=$((written + 1 - RING_BLOCKS))
    # The first block after a boot replaces one whose write may have been interrupted.
    if [ -n "$is_ring_whole" ] &&
        [ "$(read_blocks $((next % RING_BLOCKS)) 1)" != "$(numbers $old $old)" ]; then
        problem=lost
    elif ! { numbers $next $next | write_blocks $((next % RING_BLOCKS)) && acknowledge $next; }; then
        problem=io
    fi
    is_ring_whole=yes
}

fail() {
    problem=$1
    return 1
}

checksum() {
    md5sum /tmp/copy | cut -d ' ' -f 1
}

# open START_MIB DATA_MIB SEED: says where the area is.
do_open() {
    start=$1 size=$2 seed=$3
}

# Answers with the boot's id and the latest block.
do_status() {
    answer="$boot ${written:-0}"
}

# Writes new random data. Answers with their checksum and the microseconds of the write.
do_fill() {
    if [ -z "$written" ]; then
        { numbers 0 $((RING_BLOCKS - 1)) | write_blocks 0 && acknowledge $((RING_BLOCKS - 1)); } ||
            fail io || return
    fi
    dd if=/dev/urandom of=/tmp/copy bs=1M count="$size" iflag=fullblock || fail memory || return
    began=${EPOCHREALTIME/./}
    dd if=/tmp/copy of="$disk" bs=1M seek=$((start + 1)) oflag=direct conv=notrunc,fsync ||
        fail io || return
    took=$((${EPOCHREALTIME/./} - began))
    answer="$(checksum) $took"
}

# verify CHECKSUM: reads everything, and continues the ring from the block that the disk names.
# Answers with that block and the microseconds of the read.
do_verify() {
    [ ! -e /tmp/copy ] || [ "$(checksum)" = "$1" ] || fail memory || return
    began=${EPOCHREALTIME/./}
    dd if="$disk" of=/tmp/copy bs=1M skip=$((start + 1)) count="$size" iflag=direct ||
        fail io || return
    took=$((${EPOCHREALTIME/./} - began))
    [ "$(checksum)" = "$1" ] || fail lost || return

    found=$(read_blocks $RING_BLOCKS 1 | grep -Eo '^[1-9][0-9]{0,8} ' | tr -d ' ')
    [ -n "$found" ] && [ "$found" = "${written:-$found}" ] || fail lost || return
    read_blocks 0 $RING_BLOCKS >/tmp/ring || fail io || return
    numbers $((found + 2 - RING_BLOCKS)) "$found" >/tmp/expected
    cat /tmp/ring /tmp/ring |
        dd bs=4096 skip=$(((found + 2) % RING_BLOCKS)) count=$((RING_BLOCKS - 1)) iflag=fullblock |
        cmp -s - /tmp/expected || fail lost || return
    written=$found
    answer="$found $took"
}

# Answers with the size of the disk in KiB.
do_size() {
    answer=$(awk -v name="${disk#/dev/}" '$4 == name { print $3 }' /proc/partitions)
}

# link VLAN ADDRESS: brings an interface up; 0 is untagged, and - is a link-local address. Answers
# with the address and the MTU. The guest takes nothing from routers or DHCP servers.
do_link() {
    for setting in /proc/sys/net/ipv6/conf/*/accept_ra /proc/sys/net/ipv6/conf/*/accept_dad; do
        echo 0 >"$setting"
    done
    interface=eth0
    ip link set eth0 up || fail link || return
    if [ "$1" != 0 ]; then
        interface=eth0.$1
        { vconfig add eth0 "$1" && ip link set "$interface" up; } || fail link || return
    fi
    address=$2
    if [ "$2" != - ]; then
        { ip address add "$2/32" dev eth0 && ip route add default dev eth0; } || fail link || return
    else
        for _ in $(seq 100); do
            address=$(ip -6 address show dev "$interface" | grep -o 'fe80:[0-9a-f:]*') && break
            sleep 0.1
        done
    fi
    [ -n "$address" ] || fail link || return
    answer="$address $(ip link show "$interface" | grep -o 'mtu [0-9]*' | cut -d ' ' -f 2)"
}

# ping ADDRESS PAYLOAD_BYTES SECONDS: answers whether a reply has come in that time.
do_ping() {
    case $1 in fe80:*) peer=$1%$interface ;; *) peer=$1 ;; esac
    deadline=$((EPOCHSECONDS + $3))
    answer=true
    until ping -q -c 1 -W 2 -s "$2" "$peer"; do
        [ "$EPOCHSECONDS" -lt "$deadline" ] || { answer=false && return; }
        sleep 0.2
    done
}

set_up >/dev/null 2>&1
pause=1
while true; do
    if read -r -t $pause marker id verb first second third && [ "$marker" = qualify ]; then
        answer=
        [ -n "$problem" ] || "do_$verb" "$first" "$second" "$third" >/dev/null 2>&1 ||
            problem=${problem:-request}
        if [ -z "$problem" ]; then answer="ok $answer"; else answer="failed $problem"; fi
        printf '\nqualified %s %s\n' "$id" "$answer"
    elif [ -n "$written" ] && [ -z "$problem" ]; then
        began=${EPOCHREALTIME/./}
        write_next_block 2>/dev/null
        # Pausing for four times as long leaves a slow node most of its time for other guests.
        pause_ms=$(((${EPOCHREALTIME/./} - began) / 250 + 10))
        pause=$((pause_ms / 1000)).$((pause_ms / 100 % 10))$((pause_ms / 10 % 10))
    fi
done
