#!/bin/bash
# The part of distant_copy.rs that runs in new network and PID namespaces, in an empty directory.
#
# The master is alone at one end of a link of 1 Gbit/s with a round trip of 20 ms, so its heartbeats
# queue behind the copy. Arguments: the program, the harness, the number of passes, the MiB to send,
# and the MTU. Prints a line for each pass, with the microseconds of the copy and of iperf3. The last
# line has the number of master changes.
set -euo pipefail
gantry=$1 harness=$2 passes=$3 mib=$4 mtu=$5
mount -t tmpfs -o mode=755 run /run

wait_for() {
  for _ in $(seq 300); do
    ! "$@" 2>&1 || return 0
    sleep 0.1
  done
  echo "$* keeps failing" >&2
  return 1
}

# Each socat opens a TUN device, and replaces itself with a program that inherits it.
add_link() {
  local options=tun-name=wan,iff-no-pi,iff-up
  echo "exec ip netns exec far socat TUN:192.0.2.2/24,$options 'EXEC:sh delay,nofork' 3<&0" >open-far
  echo "exec '$harness' serve delay 10 >&3" >delay
  ip netns add near
  ip netns add far
  ip netns exec near socat "TUN:192.0.2.1/24,$options" 'EXEC:sh open-far,nofork' &
  for site in near far; do
    ip -n $site link set lo up
    wait_for ip -n $site link set wan mtu "$mtu" txqueuelen 10000
    tc -n $site qdisc add dev wan root tbf rate 1gbit burst 512k latency 20ms
  done
}

# on_node N ARGUMENTS...: runs gantry on a node of the cluster.
on_node() {
  local site=far
  [ "$1" != 1 ] || site=near
  GANTRY_STATE_DIR=$PWD/node$1 ip netns exec $site "$gantry" "${@:2}"
}

start_daemon() {
  on_node "$1" daemon 2>&1 &
  wait_for on_node "$1" cluster getmaster
}

query_term() { on_node 1 cluster info --json | grep -o '"master_term": *[0-9]*' | tr -dc 0-9; }

{
  add_link
  ip netns exec far iperf3 --server &
  on_node 1 cluster init --node-name node1 --address 192.0.2.1:1811 --enabled-hypervisors fake \
    --enabled-disk-templates file --file-storage-dir "$PWD/disks" --master-ip none bench.example
  start_daemon 1
  for n in 2 3; do
    token=$(on_node 1 node add node$n | grep -o 'gantry-join[^ ]*' | tail -n 1)
    on_node $n join --address 192.0.2.2:181$n "$token"
    start_daemon $n
  done
  on_node 1 instance add -t file -s "$mib" -o noop --no-install --no-start --no-nics -B memory=128 \
    --ignore-ipolicy -n node1 web
  dd if=/dev/urandom of="$(find disks -type f -size +1M)" bs=1M count="$mib" iflag=fullblock \
    conv=notrunc,fsync status=none
} >setup.log

measure() {
  local start=${EPOCHREALTIME//[^0-9]/}
  "$@" >>measure.log || exit
  echo $((${EPOCHREALTIME//[^0-9]/} - start))
}

term=$(query_term)
for pass in $(seq "$passes"); do
  direction=()
  ((pass % 2)) || direction=(--reverse)
  ours=$(measure on_node 1 instance move -f -n node$((1 + pass % 2)) web)
  theirs=$(measure ip netns exec near iperf3 --client 192.0.2.2 --parallel 4 --bytes "${mib}M" \
    "${direction[@]}")
  echo "$ours $theirs"
done
echo $(($(query_term) - term))
