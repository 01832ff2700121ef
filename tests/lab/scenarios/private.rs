//! Private networks with real daemons. In a sandbox, all nodes but `a` have their own namespace.

use gantry_lab::{LINUX, Sandbox, Shell};

use crate::firewall::{assert_dropped, assert_open};
use crate::network::{Guest, kvm_cluster};
use crate::settings::ask;

const DHCP_SCRIPT: &str = r#"[ $1 = bound ] || exit 0
ip address add $ip/$mask dev eth0; ip route add default via $router
printf 'nameserver %s\nsearch %s\n' $dns $search >/etc/resolv.conf"#;

/// Prints numbers until the file `stop` exists, and then `end`.
const STREAM: &str = "(n=0; until [ -e stop ]; do seq $n $((n + 499)); n=$((n + 500)); \
                      sleep 0.05; done; echo end) | tee sent";

/// Creates the namespace of a machine with the address 192.0.2.`number` on the nodes' LAN.
fn add_machine(lab: &Sandbox, name: &str, number: u8) {
    lab.run(&format!(
        "ip netns add {name}; ip link add to-{name} up master xen-br0 type veth peer eth0 \
           address 52:54:00:00:00:{number:02x} netns {name}
         ip -n {name} link set lo up; ip -n {name} link set eth0 up
         ip -n {name} address add 192.0.2.{number}/24 dev eth0"
    ));
}

/// Node `b` joins after the network `net1` has been created.
fn cluster() -> Sandbox {
    let lab = Sandbox::create();
    lab.require_packages("nftables dnsmasq-base socat");
    lab.init_cluster_at("192.0.2.1:1811", "-B memory=128 -H kvm:kvm_flag=disabled");
    lab.run("gantry network create --subnet 10.1.0.0/24 net1").assert_lacks("WARNING");
    add_machine(&lab, "b", 2);
    lab.add_node("b", "192.0.2.2:1811");
    wait_for_tunnel(&lab);
    lab
}

#[track_caller]
fn wait_for_tunnel(lab: &Sandbox) {
    lab.wait_for("ip netns exec b busybox ping -c 1 -W 1 10.1.0.254", " 0% packet loss");
}

/// Boots a guest that configures itself by DHCP, and echoes what it gets on port 7000.
fn boot(lab: &Sandbox, name: &str, node: &str) {
    lab.run(&format!(
        "gantry instance add --no-install -t sharedfile -s 4M -n {node} --net 0:network=net1 \
           -H kvm:{LINUX} {name}
         gantry instance startup {name}"
    ));
    lab.wait_for_console(name, "READY");
    let script = lab.run(&format!("base64 -w 0 <<'END'\n#!/bin/sh\n{DHCP_SCRIPT}\nEND"));
    let setup = format!(
        "mkdir /etc; echo {} | base64 -d >dhcp; chmod +x dhcp; ip link set eth0 up; \
         udhcpc -nq -t 20 -O search -s /dhcp; (nc -ll -p 7000 -e cat >/dev/null 2>&1 &)",
        script.text()
    );
    let address = lab.run(&format!("gantry instance list --no-headers -o nic.ip/0 {name}"));
    ask(lab, name, &setup).assert_matches(&format!("lease of {} obtained", address.text()));
}

/// What the private networks have created in the namespace of a node.
fn list_traces(lab: &Sandbox, node: &str) -> String {
    let enter = if node == "a" { String::new() } else { format!("ip netns exec {node}") };
    let script = "ls /sys/class/net | grep ^g; nft list tables; ss -Hlnp | grep dnsmasq
        grep -l 1 /proc/sys/net/ipv?/conf/*/forwarding";
    let list = format!("{enter} sh -c '{script}' || true; find {node} -name networks.json");
    lab.run(&list).text().to_owned()
}

#[test]
#[ignore = "needs the lab"]
fn one_file_creates_a_network_and_starts_a_guest_in_it() {
    let lab = cluster();
    lab.run(r#"cp "$REPO/hv/guest/tiny.img" .; gantry image add --name tiny $PWD/tiny.img"#);
    lab.run(
        "GANTRY_DIALECT=gantry gantry apply --yes -f - <<'END'
name: site
networks: [{name: net2, is_private: true, subnet: 10.2.0.0/24}]
instances:
  - {name: web, node: b, os: 'image:tiny', disks: [{size_mib: 4}], interfaces: [{network: net2}]}
END",
    );
    lab.run("gantry instance list --no-headers -o status,nic.ip/0 web")
        .assert_matches(r"running +10\.2\.0\.");
}

#[test]
#[ignore = "needs the lab"]
fn transfers_between_guests_and_through_a_forward_survive_migrations() {
    let lab = cluster();
    lab.build_linux("answer", "virtio_net");
    boot(&lab, "web", "a");
    boot(&lab, "db", "b");
    add_machine(&lab, "client", 9);
    lab.run("gantry network add-forward net1 8080 web 7000");

    ask(&lab, "db", &format!("({STREAM} | nc web 7000 >got) >/dev/null 2>&1 &"));
    lab.run(&format!("{STREAM} | ip netns exec client socat -t 60 - TCP:192.0.2.1:8080 >got &"));
    let grows = "n=$(wc -l <got); timeout 60 sh -c \"until [ \\$(wc -l <got) -gt $n ]; do \
                 sleep 0.1; done\" && echo grows";
    let assert_both_grow = || {
        ask(&lab, "db", grows).assert_is("grows");
        lab.run(grows);
    };
    assert_both_grow();
    for (instance, node) in [("web", "b"), ("db", "a"), ("web", "a")] {
        lab.run(&format!("gantry instance migrate -f -n {node} {instance}"));
        assert_both_grow();
    }
    let finish = "touch stop; timeout 60 sh -c 'until grep -q end got; do sleep 0.1; done'; \
                  cmp sent got && echo same";
    ask(&lab, "db", finish).assert_is("same");
    lab.run(finish);
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_reaches_the_outside_but_no_node_and_cannot_spoof() {
    let lab = cluster();
    lab.build_linux("answer", "virtio_net");
    boot(&lab, "web", "b");
    add_machine(&lab, "server", 9);
    let ping = |options: &str| ask(&lab, "web", &format!("ping -c 2 -W 2 {options}"));
    ping("192.0.2.9").assert_matches(" 0% packet loss");
    ping("192.0.2.1").assert_matches("100% packet loss");
    ping("192.0.2.2").assert_matches("100% packet loss");

    ask(&lab, "web", "ip address add 10.1.0.99/24 dev eth0");
    ping("-I 10.1.0.99 192.0.2.9").assert_matches("100% packet loss");
    lab.run("gantry instance modify --net 0:modify,antispoof=off web");
    ping("-I 10.1.0.99 192.0.2.9").assert_matches(" 0% packet loss");
}

#[test]
#[ignore = "needs the lab"]
fn a_rebooted_node_gets_its_network_back_without_a_master() {
    let lab = cluster();
    lab.run(r#"cp "$REPO/hv/guest/tiny.img" ."#);
    lab.run("gantry instance add --no-start -s 1M --image $PWD/tiny.img --net 0:network=net1 web");
    let look_up = "ip netns exec b busybox nslookup web.net1.internal 10.1.0.1";
    lab.wait_for(look_up, r"10\.1\.0\.2$");

    lab.kill_daemon("a");
    lab.kill_daemon("b");
    lab.run(
        "for pid in $(ip netns pids b); do
           file=$(grep -lx $pid /run/gantry-networks-*/*/pid); kill -9 $pid; rm -r ${file%/*/pid}
         done
         ip link delete to-b; ip netns delete b",
    );
    add_machine(&lab, "b", 2);
    lab.run("ip netns exec b gantry daemon --state-dir /run/lab/b >>b.log 2>&1 &");
    wait_for_tunnel(&lab);
    lab.wait_for(look_up, r"10\.1\.0\.2$");
}

#[test]
#[ignore = "needs the lab"]
fn removing_a_node_or_the_network_leaves_nothing_behind() {
    let lab = cluster();
    add_machine(&lab, "c", 3);
    lab.add_node("c", "192.0.2.3:1811");
    lab.wait_for("ip netns exec c busybox ping -c 1 -W 1 10.1.0.253", " 0% packet loss");
    assert_ne!(list_traces(&lab, "c"), "");

    lab.run("gantry node remove c");
    assert_eq!(list_traces(&lab, "c"), "");
    let mentions = r"(bridge fdb; nft list ruleset) | grep -c '192\.0\.2\.3\b' || true";
    lab.wait_for(mentions, "^0$");

    lab.run("gantry network remove net1");
    assert_eq!([list_traces(&lab, "a"), list_traces(&lab, "b")], ["", ""]);
    lab.run("ls /run").assert_lacks("gantry-networks");
}

#[test]
#[ignore = "needs the lab"]
fn verify_and_doctor_name_a_blocked_tunnel() {
    let lab = cluster();
    let checks = ["gantry cluster verify --live || true", "gantry doctor || true"];
    let finding = r"tunnel to 192\.0\.2\.2 carries no packets";
    for check in checks {
        lab.run(check).assert_lacks("tunnel");
    }
    lab.run(
        "ip netns exec b nft 'add table inet host
         add chain inet host input { type filter hook input priority 0; udp dport 4789 drop; }'",
    );
    for check in checks {
        let output = lab.run(check);
        output.assert_matches(finding);
        output.assert_matches("UDP port 4789");
    }
}

#[test]
#[ignore = "needs the lab"]
fn the_daemon_repairs_a_flushed_ruleset_and_a_killed_dnsmasq() {
    let lab = cluster();
    lab.run("nft flush ruleset; kill -9 $(cat /run/gantry-networks-*/*/pid)");
    lab.wait_for("nft list tables", "inet gantry_net_");
    lab.wait_for("ss -Hlnup", r"10\.1\.0\.1:53 .*dnsmasq");
    lab.wait_for("gantry cluster verify --live", "");
}

/// This needs machines, because not every kernel tracks connections on bridges.
#[test]
#[ignore = "needs the lab"]
fn rule_sets_apply_to_guests_nodes_and_forwards() {
    let [lab1, lab2] = kvm_cluster();
    let pack = "tar -ch /usr/sbin/dnsmasq $(ldd /usr/sbin/dnsmasq | grep -o '/[^ ]*')";
    for lab in [&lab1, &lab2] {
        lab.pipe_from(&Shell::host(), pack, "tar -x --skip-old-files -C /");
    }
    lab1.run(
        "ip netns add far; ip link add uplink up master xen-br0 type veth peer eth0 netns far
         ip -n far link set eth0 up; ip -n far address add 192.0.2.100/24 dev eth0
         gantry network create --subnet 10.1.0.0/24 net1
         gantry firewall add --rule in:accept,proto=tcp,port=22 ssh",
    );
    let one = Guest::start(&lab1, "one", "-n lab1 --net 0:network=net1,firewall=ssh", "10.1.0.2");
    let two = Guest::start(&lab1, "two", "-n lab2 --net 0:network=net1", "10.1.0.3");
    lab1.run("gantry network add-forward net1 2222 one 22");
    lab1.run("gantry network add-forward net1 8080 one 80");

    assert!(one.succeeds("udhcpc -nq -t 10 && ip route add default via 10.1.0.1"));
    assert!(one.succeeds("nslookup two.net1.internal 10.1.0.1"));
    assert!(one.can_reach("192.0.2.100"), "through NAT");
    assert!(one.can_reach("10.1.0.3"), "answers are accepted");
    assert!(!two.can_reach("10.1.0.2"));
    for lab in [&lab1, &lab2] {
        assert_open(lab, "10.1.0.2", 22);
        assert_dropped(lab, "10.1.0.2", 80);
        for node in ["192.0.2.1", "192.0.2.2"] {
            assert_open(lab, node, 2222);
            assert_dropped(lab, node, 8080);
        }
    }

    lab1.run("gantry firewall add --rule out:drop,peer=192.0.2.0/24 no-lan");
    lab1.run("gantry network set-firewall net1 no-lan");
    assert!(!one.can_reach("192.0.2.100"));
}
