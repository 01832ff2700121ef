//! Runs the conformance suite of networks on each backend.

use gantry_hv::network::conformance::{Site, run_suite, shell};
use gantry_model::config::NicMode;

use crate::namespace::run_in_namespace;
use crate::private_fixture::{BRIDGE, Cluster};

#[tokio::test]
#[ignore = "needs root, iproute2 and ethtool"]
async fn bridged() {
    if !run_in_namespace().await {
        return;
    }
    shell("ip link add br0 up type bridge; ip link set br0 mtu 9000").await;
    let inventory = "ls /sys/class/net/br0/brif; cat /sys/class/net/br0/mtu";
    run_suite(&Site { mode: NicMode::Bridged, link: "br0".into(), mtu: 9000, inventory }).await;
}

#[tokio::test]
#[ignore = "needs root, iproute2 and ethtool"]
async fn routed() {
    if !run_in_namespace().await {
        return;
    }
    // Like every node, this one has an address, and so a routing table for local delivery.
    shell("ip link set lo up").await;
    run_suite(&Site { mode: NicMode::Routed, link: "100".into(), mtu: 9000, inventory: "" }).await;
}

/// The switch runs in user space, so that the test needs no kernel module.
#[tokio::test]
#[ignore = "needs root, iproute2, ethtool and openvswitch-switch"]
async fn openvswitch() {
    if !run_in_namespace().await {
        return;
    }
    shell(
        "mkdir /run/openvswitch; cd /run/openvswitch; ovsdb-tool create db
         ovsdb-server --detach --remote=punix:$PWD/db.sock $PWD/db
         ovs-vswitchd --detach
         ovs-vsctl add-br ovs0 -- set bridge ovs0 datapath_type=netdev",
    )
    .await;
    let inventory = "ovs-vsctl list-ports ovs0";
    run_suite(&Site { mode: NicMode::Openvswitch, link: "ovs0".into(), mtu: 1500, inventory })
        .await;
}

#[tokio::test]
#[ignore = "needs root, iproute2, ethtool, nftables and dnsmasq"]
async fn private() {
    if !run_in_namespace().await {
        return;
    }
    Cluster::prepare().await.ensure();
    let inventory = "cd /sys/class/net; ls gantry800001/brif; cat gantry800001/mtu";
    run_suite(&Site { mode: NicMode::Private, link: BRIDGE.into(), mtu: 1450, inventory }).await;
}
