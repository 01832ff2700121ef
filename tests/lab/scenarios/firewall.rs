//! Scenarios that check anti-spoofing and rule sets by sending packets.

use gantry_lab::Machine;

use crate::network::{Guest, kvm_cluster};

/// The first address of the pool of `net1`.
const GUEST: &str = "192.0.2.70";

/// Adds the network `net1` on the nodes' bridge, and the rule set `ssh`.
fn add_network(master: &Machine) {
    master.run(
        "gantry network add --network 192.0.2.0/24 --add-pools 192.0.2.70-192.0.2.79 net1
         gantry network connect --nic-parameters mode=bridged,link=xen-br0 net1
         gantry firewall add --rule in:accept,proto=tcp,port=22 ssh",
    );
}

fn connect_command(address: &str, port: u16) -> String {
    format!("socat -u TCP:{address}:{port},connect-timeout=4 -")
}

/// Nothing listens in the guest, so a refusal shows that the packet has arrived.
#[track_caller]
pub(crate) fn assert_open(from: &Machine, address: &str, port: u16) {
    from.wait_for(&format!("{} 2>&1 || true", connect_command(address, port)), "refused");
}

#[track_caller]
pub(crate) fn assert_dropped(from: &Machine, address: &str, port: u16) {
    from.assert_fails(&connect_command(address, port), "timed out");
}

#[track_caller]
fn modify_nic(master: &Machine, values: &str) {
    master.run(&format!("gantry instance modify --net 0:modify,{values} one"));
}

/// Adds a table of the host that counts the packets from `address` that reach the node.
fn count_packets_from(lab: &Machine, address: &str) {
    lab.run(&format!(
        "nft add table inet host
         nft add chain inet host input '{{ type filter hook input priority 0; }}'
         nft add rule inet host input ip saddr {address} counter"
    ));
}

/// Whether the node gets a ping that the guest sends from `address`. Answers do not matter.
fn gets_ping_from(lab: &Machine, guest: &Guest<'_>, address: &str, node: &str) -> bool {
    // This fills the guest's ARP cache, so that the next ping is really sent.
    assert!(guest.can_reach(node));
    assert!(guest.succeeds(&format!("ping -c 2 -W 1 -I {address} {node}; true")));
    !lab.run("nft list table inet host").matches("packets 0 ")
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_with_an_address_from_a_pool_can_use_no_other_address() {
    let [lab] = kvm_cluster();
    add_network(&lab);
    count_packets_from(&lab, "192.0.2.99");
    let guest = Guest::start(&lab, "one", "--net 0:network=net1,ip=pool", GUEST);
    assert!(guest.succeeds("ip address add 192.0.2.99/24 dev eth0"));

    assert!(!gets_ping_from(&lab, &guest, "192.0.2.99", "192.0.2.1"));
    lab.assert_fails("busybox arping -c 2 -w 3 -I xen-br0 192.0.2.99", "Received 0");

    modify_nic(&lab, "antispoof=mac");
    assert!(gets_ping_from(&lab, &guest, "192.0.2.99", "192.0.2.1"));
    assert!(guest.succeeds("ip link set eth0 address aa:00:00:00:99:99"));
    lab.run("ip neighbour flush dev xen-br0");
    assert!(!guest.can_reach("192.0.2.1"));
    lab.run("bridge fdb show").assert_lacks("aa:00:00:00:99:99");

    modify_nic(&lab, "antispoof=off");
    assert!(guest.can_reach("192.0.2.1"));
    lab.run("nft list tables").assert_is("table inet host");

    guest.hotplug_nic("network=net1,ip=pool");
    assert!(guest.succeeds("ip link set eth0 down"));
    guest.configure("eth1", "192.0.2.98");
    assert!(!guest.can_reach("192.0.2.1"), "a hotplugged interface");
    assert!(guest.succeeds("ip address flush dev eth1"));
    guest.configure("eth1", "192.0.2.71");
    assert!(guest.can_reach("192.0.2.1"));
}

#[test]
#[ignore = "needs the lab"]
fn rules_change_live_and_come_back_after_a_flush_and_a_restart() {
    let [lab] = kvm_cluster();
    add_network(&lab);
    let one = Guest::start(&lab, "one", "--net 0:network=net1,ip=pool,firewall=ssh", GUEST);
    let two = Guest::start(&lab, "two", "--net 0:network=net1,ip=pool", "192.0.2.71");
    let check = || {
        assert_open(&lab, GUEST, 22);
        assert_dropped(&lab, GUEST, 80);
    };
    check();
    assert!(one.can_reach("192.0.2.71"), "answers are accepted");
    assert!(!two.can_reach(GUEST));

    lab.assert_fails("gantry firewall modify --rule in:accept,port=80 ssh", "needs proto");
    lab.run("gantry firewall modify --add-rule in:accept,proto=icmp,peer=192.0.2.71 ssh");
    assert!(two.can_reach(GUEST));
    lab.assert_fails(&format!("busybox ping -c 2 -W 2 {GUEST}"), "100% packet loss");

    // The receiver's rules accept this, and the sender's do not.
    lab.run("gantry firewall add --rule out:drop,proto=icmp quiet");
    lab.run("gantry network set-firewall net1 quiet");
    assert!(!two.can_reach(GUEST));

    let finding = "firewall rules cannot be loaded";
    let verify = "gantry cluster verify --live || true";
    lab.run("mv /usr/sbin/nft /usr/sbin/nft.moved; /usr/sbin/nft.moved flush ruleset");
    lab.wait_for(verify, finding);
    lab.run("mv /usr/sbin/nft.moved /usr/sbin/nft");
    lab.wait_for("nft list tables", "bridge gantry_");
    check();
    lab.run(verify).assert_lacks(finding);

    lab.kill_daemon();
    lab.run("nft flush ruleset");
    lab.wait_for("pgrep -cfx 'gantry daemon' || true", "^0$");
    lab.start_daemon();
    lab.wait_for("nft list tables", "bridge gantry_");
    check();

    lab.run("for name in one two; do gantry instance shutdown --timeout 0 $name; done");
    lab.wait_for("nft list tables | wc -l", "^0$");
}

#[test]
#[ignore = "needs the lab"]
fn a_routed_guest_is_filtered() {
    let [lab] = kvm_cluster();
    add_network(&lab);
    count_packets_from(&lab, "10.7.0.9");
    lab.run("ip address add 10.7.0.1/32 dev lo");
    let nic = "--net 0:mode=routed,link=main,ip=10.7.0.5,antispoof=ip,firewall=ssh";
    let guest = Guest::start(&lab, "one", nic, "10.7.0.5");
    assert!(guest.succeeds("ip route add default via 10.7.0.1"));
    assert!(guest.succeeds("ip address add 10.7.0.9/24 dev eth0"));

    assert_open(&lab, "10.7.0.5", 22);
    assert_dropped(&lab, "10.7.0.5", 80);
    assert!(!gets_ping_from(&lab, &guest, "10.7.0.9", "10.7.0.1"));

    modify_nic(&lab, "antispoof=off,firewall=none");
    assert_open(&lab, "10.7.0.5", 80);
    assert!(gets_ping_from(&lab, &guest, "10.7.0.9", "10.7.0.1"));
}

/// The peer is on a third machine, so that a node sees the connection only while it has the guest.
#[test]
#[ignore = "needs the lab"]
fn rules_and_an_open_connection_follow_a_guest_to_another_node_and_back() {
    let [lab1, _lab2, peer] = kvm_cluster();
    add_network(&lab1);
    // Like another guest's rules, this keeps the node tracking connections while the guest is away.
    lab1.run(
        "nft add table bridge host; nft add chain bridge host tracked
         nft add rule bridge host tracked ct state new counter",
    );
    peer.run("setsid -f socat TCP-LISTEN:7000 PIPE </dev/null >/dev/null 2>&1");
    let options = "-t drbd -n lab1:lab2 --net 0:network=net1,ip=pool,firewall=ssh";
    let guest = Guest::start(&lab1, "one", options, GUEST);
    assert!(guest.can_reach("192.0.2.3"));
    assert!(guest.succeeds("mkfifo /in; (nc 192.0.2.3 7000 <>/in >/out &)"));

    // No rule accepts the echo, so it arrives only as a part of a tracked connection.
    let check = |word: &str| {
        let wait = format!("until grep -q {word} /out; do sleep 1; done");
        let echo = format!("(seq 2000; echo {word}) >/in; timeout 60 sh -c \"{wait}\"");
        assert!(guest.succeeds(&echo), "the connection is lost: {word}");
        assert_open(&peer, GUEST, 22);
        assert_dropped(&peer, GUEST, 80);
    };
    check("before");
    lab1.run("gantry instance migrate -f one");
    check("away");
    lab1.wait_for("nft list tables | wc -l", "^1$");
    lab1.run("gantry instance migrate -f one");
    check("back");

    lab1.run("gantry firewall add --rule in:accept,proto=tcp,port=80 web");
    modify_nic(&lab1, "firewall=web");
    lab1.run("gantry instance modify --no-hotplug --net 0:remove one");
    lab1.run("gantry instance migrate -f one");
    // The guest still has the interface, with its last rules.
    assert_open(&peer, GUEST, 80);
    assert_dropped(&peer, GUEST, 22);
}
