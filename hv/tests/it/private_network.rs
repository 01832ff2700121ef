//! Sends packets through private networks on two nodes. `private_fixture.rs` has the addresses.

use std::net::UdpSocket;

use gantry_host::RealRunner;
use gantry_hv::network::conformance::shell;
use gantry_hv::network::private::Provider;

use crate::namespace::run_in_namespace;
use crate::private_fixture::{
    BRIDGE, Cluster, Connection, RUN_DIR, arrives, assert_filtered, deliver, ip, listen, namespace,
    remove_filters, set_bridge_netfilter,
};

/// Returns the lease of a guest as shell variables, or nothing if no server answers.
async fn request_lease(guest: &str, n_tries: u8) -> String {
    let script = format!(
        "printf '#!/bin/sh\\n[ $1 != bound ] || env\\n' >/run/print; chmod +x /run/print
         busybox udhcpc -fnq -t {n_tries} -T 1 -O search -s /run/print || true"
    );
    namespace(guest).shell(&script).await
}

async fn look_up(guest: &str, name: &str, server: &str) -> String {
    namespace(guest).shell(&format!("busybox nslookup {name} {server} || true")).await
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing from:\n{text}");
    }
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn guests_and_nodes_reach_guests_on_any_node_with_the_full_mtu() {
    if !run_in_namespace().await {
        return;
    }
    Cluster::start().await;
    for value in [0, 1] {
        set_bridge_netfilter(value).await;
        assert_eq!(deliver("web", "db", "10.1.0.3").await, ip("10.1.0.2"));
        assert_eq!(deliver("db", "web", "fd00:1::2").await, ip("fd00:1::3"));
    }
    let server = listen("web", 80);
    for value in [0, 1] {
        set_bridge_netfilter(value).await;
        for (node, target, source) in [
            ("a", "10.1.0.2:80", "10.1.0.254"),
            ("b", "10.1.0.2:80", "10.1.0.253"),
            ("a", "[fd00:1::2]:80", "fd00:1::a01:fe"),
            ("b", "[fd00:1::2]:80", "fd00:1::a01:fd"),
        ] {
            assert_eq!(Connection::open(node, target, &server).source(), ip(source));
        }
    }
    let counters = shell("nstat --ignore --noupdate IpFragCreates Ip6FragCreates").await;
    assert!(!counters.contains("Frag"), "the tunnel's packets were fragmented: {counters}");
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn tunnels_also_run_over_ipv6() {
    if !run_in_namespace().await {
        return;
    }
    let mut cluster = Cluster::prepare().await;
    for peer in cluster.peers.values_mut() {
        peer.address = peer.reported_addresses.pop();
    }
    for node in ["a", "b"] {
        namespace(node).shell("ip link set eth0 mtu 1520").await;
        namespace("lan").shell(&format!("ip link set dev {node} mtu 1520")).await;
    }
    cluster.set_up().await;
    assert_eq!(deliver("web", "db", "10.1.0.3").await, ip("10.1.0.2"));
}

/// Guests refresh their ARP caches by unicast, and would drop the entry without an answer.
#[tokio::test]
#[ignore = "needs root, nftables, dnsmasq and busybox"]
async fn another_node_answers_arp_requests_to_the_gateways_mac_address() {
    if !run_in_namespace().await {
        return;
    }
    Cluster::start().await;
    let replies = namespace("web").shell("busybox arping -c 2 -w 20 -I eth0 10.1.0.253").await;
    assert_contains(&replies, &["Received 2 response(s)"]);
}

#[tokio::test]
#[ignore = "needs root, nftables, dnsmasq and busybox"]
async fn dhcp_gives_a_guest_its_address_and_the_networks_options() {
    if !run_in_namespace().await {
        return;
    }
    Cluster::start().await;
    namespace("db").shell("ip -4 address flush dev eth0").await;
    let expected = [
        "ip=10.1.0.3\n",
        "mask=24\n",
        "router=10.1.0.1\n",
        "serverid=10.1.0.1\n",
        "dns=10.1.0.1\n",
        "mtu=1450\n",
        "search=one.internal\n",
    ];
    assert_contains(&request_lease("db", 20).await, &expected);
    // The node could not find the guest again after a migration.
    assert_contains(&namespace("b").shell("ip neighbor show 10.1.0.3").await, &["PERMANENT"]);
}

#[tokio::test]
#[ignore = "needs root, nftables, dnsmasq and busybox"]
async fn a_mac_address_gets_a_lease_only_when_the_configuration_has_it() {
    if !run_in_namespace().await {
        return;
    }
    let mut cluster = Cluster::start().await;
    assert_contains(&request_lease("web", 20).await, &["ip=10.1.0.2\n"]);
    let mac = "aa:00:00:00:99:99";
    namespace("web").shell(&format!("ip link set eth0 address {mac}")).await;
    assert_eq!(request_lease("web", 1).await, "");

    cluster.networks[0].members[0].mac = mac.into();
    cluster.ensure();
    assert_contains(&request_lease("web", 20).await, &["ip=10.1.0.2\n"]);
}

#[tokio::test]
#[ignore = "needs root, nftables, dnsmasq and isc-dhcp-client"]
async fn a_guest_gets_its_ipv6_address_by_dhcp_and_its_route_by_advertisement() {
    if !run_in_namespace().await {
        return;
    }
    Cluster::start().await;
    let script = "ip link set eth0 down mtu 1500; ip link set eth0 up
        until ip -6 route show default | grep 'proto ra'; do sleep 0.05; done
        ip -6 route show fd00:1::/64; echo mtu $(cat /proc/sys/net/ipv6/conf/eth0/mtu)
        printf '#!/bin/sh\\nenv >>/run/lease\\n' >/run/print; chmod +x /run/print
        dhclient -6 -1 -sf /run/print -lf /run/leases -pf /run/dhclient.pid eth0
        cat /run/lease";
    let expected = [
        "default via fe80::1 ",
        "mtu 1450",
        "fd00:1::/64 dev eth0",
        "new_ip6_address=fd00:1::3\n",
        "new_dhcp6_name_servers=fd00:1::1\n",
    ];
    assert_contains(&namespace("db").shell(script).await, &expected);
}

#[tokio::test]
#[ignore = "needs root, nftables, dnsmasq and busybox"]
async fn guests_find_the_current_names_of_their_own_network() {
    if !run_in_namespace().await {
        return;
    }
    let mut cluster = Cluster::start().await;
    for server in ["10.1.0.1", "fd00:1::1"] {
        for name in ["web.one.internal", "web.example.com.one.internal"] {
            assert_contains(&look_up("db", name, server).await, &["10.1.0.2", "fd00:1::2"]);
        }
    }
    assert_contains(&look_up("db", "other.one.internal", "10.1.0.1").await, &["NXDOMAIN"]);

    cluster.networks[0].members[0].name = "www".parse().expect("a name");
    cluster.ensure();
    let wait = "until busybox nslookup www.one.internal 10.1.0.1; do sleep 0.05; done";
    namespace("db").shell(wait).await;
    assert_contains(&look_up("db", "web.one.internal", "10.1.0.1").await, &["NXDOMAIN"]);
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn guests_reach_the_outside_with_the_address_of_their_node() {
    if !run_in_namespace().await {
        return;
    }
    Cluster::start().await;
    let server = listen("lan", 80);
    for value in [0, 1] {
        set_bridge_netfilter(value).await;
        for (guest, target, source) in [
            ("web", "198.51.100.9:80", "198.51.100.1"),
            ("db", "198.51.100.9:80", "198.51.100.2"),
            ("web", "[2001:db8::9]:80", "2001:db8::1"),
        ] {
            assert_eq!(Connection::open(guest, target, &server).source(), ip(source));
        }
    }
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn neither_another_network_nor_the_outside_reaches_a_guest() {
    if !run_in_namespace().await {
        return;
    }
    Cluster::start().await;
    let routes =
        "ip route add 10.1.0.0/24 via 198.51.100.1; ip route add fd00:1::/64 via 2001:db8::1";
    namespace("lan").shell(routes).await;
    assert_filtered(&[
        ("other", "web", "10.1.0.2"),
        ("other", "db", "10.1.0.3"),
        ("other", "web", "fd00:1::2"),
        ("lan", "web", "10.1.0.2"),
        ("lan", "web", "fd00:1::2"),
        ("lan", "a", "10.1.0.1"),
        ("lan", "a", "fd00:1::1"),
    ])
    .await;
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn a_guest_reaches_no_service_of_any_node() {
    if !run_in_namespace().await {
        return;
    }
    Cluster::start().await;
    let own = ["10.1.0.1", "10.1.0.254", "10.2.0.1", "198.51.100.1", "fd00:1::1", "2001:db8::1"];
    let others = ["10.1.0.253", "198.51.100.2", "fd00:1::a01:fd", "2001:db8::2"];
    let mut paths = own.map(|address| ("web", "a", address)).to_vec();
    paths.extend(others.map(|address| ("web", "b", address)));
    assert_filtered(&paths).await;
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn a_guest_cannot_ask_the_name_server_of_another_network() {
    if !run_in_namespace().await {
        return;
    }
    Cluster::start().await;
    let query = b"id\x01\0\0\x01\0\0\0\0\0\0\x02db\x03one\x08internal\0\0\x01\0\x01";
    let server = (ip("10.1.0.1"), 53).into();
    let socket = namespace("other").enter(|| UdpSocket::bind("0.0.0.0:0")).expect("a port");
    assert!(!arrives(&socket, server, query, &socket));
    remove_filters().await;
    while !arrives(&socket, server, query, &socket) {}
}

/// The packet claims to be a broadcast in network `one`, to UDP port 7.
#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn only_nodes_can_send_tunnel_packets() {
    if !run_in_namespace().await {
        return;
    }
    Cluster::start().await;
    // Node a does not know this address of b, so only the packet's content gives it away.
    namespace("b").shell("ip address add 198.51.100.22/24 dev eth0").await;
    let packet = [
        &b"\x08\0\0\0\x80\0\x01\0"[..],
        b"\xff\xff\xff\xff\xff\xff\xaa\0\0\0\x66\x66\x08\0",
        b"\x45\0\0\x1c\0\0\0\0\x40\x11\x70\x8f\x0a\x01\0\x42\xff\xff\xff\xff",
        b"\0\x07\0\x07\0\x08\0\0",
    ]
    .concat();
    let receiver = namespace("db").enter(|| UdpSocket::bind("0.0.0.0:7")).expect("a port");
    let is_injected = |from: &str, port: u16, address: &str| {
        let sender = namespace(from).enter(|| UdpSocket::bind(("0.0.0.0", port))).expect("a port");
        arrives(&sender, (ip(address), 4789).into(), &packet, &receiver)
    };
    let paths = [
        ("lan", 700, "198.51.100.2"),
        ("other", 700, "198.51.100.22"),
        ("other", 700, "10.2.0.253"),
        // A user of a node.
        ("a", 1024, "198.51.100.2"),
    ];
    for (from, port, address) in paths {
        assert!(!is_injected(from, port, address), "from {from} to {address}");
    }
    remove_filters().await;
    for (from, port, address) in paths {
        while !is_injected(from, port, address) {}
    }
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn a_forwarded_port_leads_to_the_guest_from_everywhere() {
    if !run_in_namespace().await {
        return;
    }
    let mut cluster = Cluster::start().await;
    cluster.forward_to_web(8080, false);
    let server = listen("web", 80);
    for value in [0, 1] {
        set_bridge_netfilter(value).await;
        // With br_netfilter, the bridge would have to send a frame back to its port.
        let itself = (value == 0).then_some("web");
        for client in ["lan", "a", "b", "db", "other"].into_iter().chain(itself) {
            for node in ["198.51.100.1", "198.51.100.2", "[2001:db8::1]", "[2001:db8::2]"] {
                Connection::open(client, &format!("{node}:8080"), &server);
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn a_flow_ends_when_its_forward_is_removed() {
    if !run_in_namespace().await {
        return;
    }
    let mut cluster = Cluster::start().await;
    cluster.forward_to_web(8080, false);
    cluster.networks[0].forwards[0].port = "8080/udp".parse().expect("a port");
    cluster.ensure();
    let server = namespace("web").enter(|| UdpSocket::bind("0.0.0.0:80")).expect("a port");
    let client = namespace("lan").enter(|| UdpSocket::bind("0.0.0.0:0")).expect("a port");
    let is_delivered = || arrives(&client, (ip("198.51.100.1"), 8080).into(), b"data", &server);
    while !is_delivered() {}

    cluster.networks[0].forwards.clear();
    cluster.ensure();
    while server.recv(&mut [0; 64]).is_ok() {}
    assert!(!is_delivered());
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn a_forward_that_keeps_the_source_follows_the_guest() {
    if !run_in_namespace().await {
        return;
    }
    let mut cluster = Cluster::start().await;
    cluster.forward_to_web(8080, true);
    let server = listen("web", 80);
    let source = |target| Connection::open("lan", target, &server).source();
    assert_eq!(source("198.51.100.1:8080"), ip("198.51.100.9"));
    assert_eq!(source("[2001:db8::1]:8080"), ip("2001:db8::9"));
    Connection::open("db", "198.51.100.1:8080", &server);

    cluster.move_web().await;
    assert_eq!(source("198.51.100.2:8080"), ip("198.51.100.9"));
    Connection::open("lan", "198.51.100.1:8080", &listen("a", 8080));
}

async fn check_move(bridge_netfilter: u8) {
    let mut cluster = Cluster::start().await;
    set_bridge_netfilter(bridge_netfilter).await;
    cluster.forward_to_web(8080, false);
    let server = listen("web", 80);
    let connections = [
        ("db", "10.1.0.2:80"),
        ("a", "10.1.0.2:80"),
        ("b", "[fd00:1::2]:80"),
        ("lan", "198.51.100.1:8080"),
        ("lan", "198.51.100.2:8080"),
        ("lan", "[2001:db8::1]:8080"),
    ]
    .map(|(client, target)| Connection::open(client, target, &server));
    cluster.move_web().await;
    connections.iter().for_each(Connection::exchange);
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn connections_survive_the_move_of_a_guest() {
    if run_in_namespace().await {
        check_move(0).await;
    }
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn connections_survive_the_move_of_a_guest_with_br_netfilter() {
    if run_in_namespace().await {
        check_move(1).await;
    }
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn a_guest_cannot_pose_as_the_peer_of_a_nodes_connection() {
    if !run_in_namespace().await {
        return;
    }
    Cluster::start().await;
    let node = UdpSocket::bind("198.51.100.1:1811").expect("the port is free");
    node.send_to(b"hello", "198.51.100.9:1811").expect("there is a route");
    namespace("web").shell("ip address add 198.51.100.9/32 dev lo").await;
    let impostor = namespace("web").enter(|| UdpSocket::bind("198.51.100.9:1811")).expect("free");
    let target = node.local_addr().expect("bound");
    assert!(!arrives(&impostor, target, b"forged", &node));
    remove_filters().await;
    while !arrives(&impostor, target, b"forged", &node) {}
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn a_node_does_not_become_a_router_between_its_own_networks() {
    if !run_in_namespace().await {
        return;
    }
    let mut cluster = Cluster::prepare().await;
    shell(
        "ip netns add san; ip link add eth1 up type veth peer eth0 netns san
         ip address add 192.0.2.1/24 dev eth1; ip address add 2001:db8:5::1/64 dev eth1 nodad
         ip -n san link set eth0 up; ip -n san address add 192.0.2.5/24 dev eth0
         ip -n san address add 2001:db8:5::5/64 dev eth0 nodad
         ip -n lan route add 192.0.2.0/24 via 198.51.100.1
         ip -n lan route add 2001:db8:5::/64 via 2001:db8::1
         ip netns exec san sh -c 'echo 0 | tee /proc/sys/net/ipv4/conf/*/rp_filter'",
    )
    .await;
    cluster.ensure();
    assert_filtered(&[("lan", "san", "192.0.2.5"), ("lan", "san", "2001:db8:5::5")]).await;
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn a_node_keeps_the_default_route_that_its_router_advertises() {
    if !run_in_namespace().await {
        return;
    }
    let mut cluster = Cluster::prepare().await;
    let router = "echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
        dnsmasq -C /dev/null -p 0 -x /run/router.pid --leasefile-ro -F 2001:db8::,ra-only";
    namespace("lan").shell(router).await;
    let route = "ip -6 route show default | grep 'proto ra'";
    shell(&format!("until {route}; do sleep 0.05; done")).await;
    cluster.ensure();
    shell(&format!("grep 1 /proc/sys/net/ipv6/conf/all/forwarding; {route}")).await;
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn removal_leaves_nothing_behind() {
    if !run_in_namespace().await {
        return;
    }
    let inventory = "ls /run /sys/class/net; nft list ruleset; ip route; ss -Hlntu
        cd /proc/sys/net; grep . ipv4/ip_forward ipv?/conf/*/forwarding ipv6/conf/*/accept_ra";
    let mut cluster = Cluster::prepare().await;
    let before = shell(inventory).await;
    cluster.ensure();
    assert_ne!(shell(inventory).await, before);
    shell("rm -r /run/gantry-networks-00000002").await;

    while let Some(spec) = cluster.networks.pop() {
        let obsolete = [spec.vni].into();
        for _ in 0..2 {
            Provider::remove(&RealRunner, &cluster.topology(1), &obsolete).await.expect("removes");
        }
    }
    assert_eq!(shell(inventory).await, before);
    shell(&format!("! pgrep -f '[=]{RUN_DIR}'")).await;
}

#[tokio::test]
#[ignore = "needs root, nftables, dnsmasq and busybox"]
async fn damage_is_repaired() {
    if !run_in_namespace().await {
        return;
    }
    let mut cluster = Cluster::start().await;
    let server = listen("lan", 80);
    let kill = format!(
        "pid=$(cat {RUN_DIR}/{BRIDGE}/pid); kill -9 $pid
         while grep -q . /proc/$pid/cmdline; do sleep 0.01; done"
    );
    for damage in [
        "nft flush ruleset",
        &kill,
        "ip link delete gvxlan800001",
        &format!("ip link set {BRIDGE} down"),
        "echo 1 >/proc/sys/net/ipv4/ip_forward; echo 0 >/proc/sys/net/ipv4/ip_forward",
    ] {
        shell(damage).await;
        cluster.ensure();
        for gateway in ["10.1.0.1", "fd00:1::1"] {
            assert_contains(&look_up("web", "db.one.internal", gateway).await, &["10.1.0.3"]);
        }
        deliver("a", "db", "10.1.0.3").await;
        Connection::open("web", "198.51.100.9:80", &server);
    }
}
