# shellcheck shell=bash
# The measurement of private_network.rs. It runs in network, mount and PID namespaces of its own.
#
# The directory has 1.nft and 2.nft with the anti-spoofing rules of two nodes, and 1.port and 2.port
# with the names of their guests' ports. Arguments: the program, the number of passes, and the MiB
# to send with and without segmentation offload. Prints a line for each pass: the microseconds
# through the private network and through the plain VXLAN, and then both again without offload.
set -euo pipefail
gantry=$1 passes=$2 mib=$3 mib_by_frame=$4
mount -t tmpfs -o mode=755 run /run

# add_nodes SITE: creates two nodes with a cable between them.
add_nodes() {
  ip netns add "$1-node1"
  ip netns add "$1-node2"
  ip -n "$1-node1" link add eth0 type veth peer eth0 netns "$1-node2"
  for n in 1 2; do
    # As on a node that has not loaded the module br_netfilter.
    ip netns exec "$1-node$n" sh -ec "ip link set lo up; ip link set eth0 up
      ip address add 192.0.2.$n/24 dev eth0
      [ ! -d /proc/sys/net/bridge ] || echo 0 | tee /proc/sys/net/bridge/bridge-nf-call-*"
  done
}

# add_guests SITE BRIDGE: gives each node a guest. The second one discards what it receives.
add_guests() {
  for n in 1 2; do
    ip netns add "$1-guest$n"
    ip -n "$1-node$n" link add "$(cat $n.port)" up mtu 1450 master "$2" type veth \
      peer eth0 mtu 1450 address "aa:00:00:00:00:0$n" netns "$1-guest$n"
    ip -n "$1-guest$n" address add "10.1.0.1$n/24" dev eth0
    ip -n "$1-guest$n" link set eth0 up
  done
  ip netns exec "$1-guest2" socat -b 1048576 -u TCP-LISTEN:7000,fork OPEN:/dev/null 2>&1 &
}

# on_node N ARGUMENTS...: runs gantry on a node of the cluster.
on_node() { GANTRY_STATE_DIR=$PWD/node$1 ip netns exec "ours-node$1" "$gantry" "${@:2}"; }

wait_for() {
  for _ in $(seq 300); do
    ! "$@" 2>&1 || return 0
    sleep 0.1
  done
  echo "$* keeps failing" >&2
  return 1
}

start_daemon() {
  on_node "$1" daemon 2>&1 &
  wait_for on_node "$1" cluster getmaster
}

{
  add_nodes ours
  on_node 1 cluster init --node-name node1 --address 192.0.2.1:1811 --candidate-pool-size 1 \
    --enabled-disk-templates diskless bench.example
  start_daemon 1
  token=$(on_node 1 node add node2 | grep -o 'gantry-join[^ ]*' | tail -n 1)
  on_node 2 join --address 192.0.2.2:1811 "$token"
  start_daemon 2
  on_node 1 network create --subnet 10.1.0.0/24 bench
  bridge=$(ip -n ours-node1 -brief link show type bridge | cut -d ' ' -f 1)
  wait_for ip -n ours-node2 link show "$bridge"
  add_guests ours "$bridge"
  for n in 1 2; do ip netns exec ours-node$n nft -f $n.nft; done

  add_nodes plain
  for n in 1 2; do
    ip -n plain-node$n link add br0 up type bridge
    ip -n plain-node$n link add vxlan0 up mtu 1450 master br0 type vxlan id 1 dstport 4789 \
      local 192.0.2.$n remote 192.0.2.$((3 - n))
  done
  add_guests plain br0
} >setup.log

# measure SITE SEGMENTS MIB
measure() {
  ip -n "$1-guest1" link set eth0 gso_max_segs "$2" || exit
  local start=${EPOCHREALTIME//[^0-9]/}
  ip netns exec "$1-guest1" timeout 120 socat -b 1048576 -u \
    "OPEN:/dev/zero,readbytes=$(($3 << 20))" TCP:10.1.0.12:7000,retry=50,interval=0.1 || exit
  echo $((${EPOCHREALTIME//[^0-9]/} - start))
}

for site in ours plain; do measure $site 65535 1 >/dev/null; done
for _ in $(seq "$passes"); do
  times=()
  for site in ours plain; do times+=("$(measure $site 65535 "$mib")"); done
  for site in ours plain; do times+=("$(measure $site 1 "$mib_by_frame")"); done
  echo "${times[*]}"
done
