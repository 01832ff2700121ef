//! Blocks private networks in the ways that `doctor` and `verify` must name.

use std::net::UdpSocket;

use gantry_host::RealRunner;
use gantry_hv::network::conformance::shell;
use gantry_hv::network::private::diagnose;
use gantry_model::verify::Problem;

use crate::namespace::run_in_namespace;
use crate::private_fixture::{Cluster, Connection, listen, namespace};

/// The problems of node `a`, without sending packets to `b` unless `probes` is set.
async fn find_problems(cluster: &Cluster, probes: bool) -> Vec<Problem> {
    diagnose(&RealRunner, &cluster.topology(1), &|_| probes).await
}

fn texts(problems: &[Problem]) -> Vec<&str> {
    problems.iter().map(|problem| problem.text.as_str()).collect()
}

async fn run_fix(problem: &Problem) {
    shell(problem.fix.split('`').nth(1).expect("the fix has a command")).await;
}

/// `rules` must drop forwarded packets. Checks that their owner is named, and that the fix works.
async fn check_firewall(rules: &str, owner: &str) {
    let mut cluster = Cluster::start().await;
    cluster.forward_to_web(8080, false);
    assert_eq!(find_problems(&cluster, true).await, []);
    shell(rules).await;
    let problems = find_problems(&cluster, false).await;
    let text = format!("{owner} drops the packets that private networks exchange with the outside");
    assert_eq!(texts(&problems), [text]);

    run_fix(&problems[0]).await;
    assert_eq!(find_problems(&cluster, true).await, []);
    Connection::open("web", "198.51.100.9:80", &listen("lan", 80));
    Connection::open("lan", "198.51.100.1:8080", &listen("web", 80));
}

#[tokio::test]
#[ignore = "needs root, nftables, dnsmasq and iptables"]
async fn dockers_rules_are_named_with_their_fix() {
    if run_in_namespace().await {
        let rules = "iptables -N DOCKER-USER; iptables -A DOCKER-USER -j RETURN
            iptables -A FORWARD -j DOCKER-USER; iptables -P FORWARD DROP";
        check_firewall(rules, "Docker's firewall").await;
    }
}

#[tokio::test]
#[ignore = "needs root, nftables, dnsmasq and iptables"]
async fn the_rules_of_the_old_iptables_are_named_with_their_fix() {
    if run_in_namespace().await {
        check_firewall("iptables-legacy -A FORWARD -j REJECT", "iptables-legacy").await;
    }
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn a_table_of_nftables_is_named_with_its_fix() {
    if run_in_namespace().await {
        let rules = "nft 'add table inet host
            add chain inet host routed { type filter hook forward priority 0; policy drop; }'";
        check_firewall(rules, "the nftables table inet host").await;
    }
}

#[tokio::test]
#[ignore = "needs root, nftables, dnsmasq and iptables"]
async fn a_blocked_tunnel_is_named_with_its_fix() {
    if !run_in_namespace().await {
        return;
    }
    let cluster = Cluster::start().await;
    shell("iptables -P INPUT DROP").await;
    let problems = find_problems(&cluster, true).await;
    let expected = [
        "iptables drops the DHCP and DNS requests of guests in private networks",
        "its tunnel to 198.51.100.2 carries no packets, so guests there are unreachable",
    ];
    assert_eq!(texts(&problems), expected);
    for problem in &problems {
        run_fix(problem).await;
    }
    assert_eq!(find_problems(&cluster, true).await, []);
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn a_path_that_loses_large_packets_is_named() {
    if !run_in_namespace().await {
        return;
    }
    let cluster = Cluster::start().await;
    namespace("lan").shell("ip link set dev b mtu 1400").await;
    let problems = find_problems(&cluster, true).await;
    assert_eq!(texts(&problems), ["its tunnel to 198.51.100.2 loses packets of 1450 bytes"]);
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn a_taken_port_53_is_named_until_it_is_free() {
    if !run_in_namespace().await {
        return;
    }
    let mut cluster = Cluster::prepare().await;
    let socket = UdpSocket::bind("0.0.0.0:53").expect("the port is free");
    assert_eq!(cluster.try_ensure().len(), 2);
    let problems = find_problems(&cluster, true).await;
    let text = "has taken port 53 on all addresses, so private networks have no DNS";
    assert!(matches!(texts(&problems)[..], [found] if found.ends_with(text)), "{problems:?}");

    drop(socket);
    cluster.ensure();
    assert_eq!(find_problems(&cluster, true).await, []);
}

#[tokio::test]
#[ignore = "needs root, nftables and dnsmasq"]
async fn a_route_that_collides_is_named() {
    if !run_in_namespace().await {
        return;
    }
    let cluster = Cluster::start().await;
    shell("ip route add 10.1.0.0/16 via 198.51.100.9").await;
    let text = "its route to 10.1.0.0/16 through eth0 overlaps 10.1.0.0/24 of network one";
    assert_eq!(texts(&find_problems(&cluster, false).await), [text]);
}
