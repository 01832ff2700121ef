//! Sends single frames from and to a guest's tap, for each kind of spoofing and each field of a
//! firewall rule. Rule sets are checked on a routed interface, because not every kernel tracks
//! connections on bridges; the scenarios `firewall` have them on a bridge.
//!
//! The tables in `packets/` end with the arguments of `tests/lab/frame`.

use std::cell::Cell;

use gantry_lab::Sandbox;

const GUEST_MAC: &str = "aa:00:00:00:00:01";

/// `neighbour` is another machine on the bridge, and `router` is the node's default gateway.
const LINKS: &str = "link add br0 up type bridge mcast_snooping 0
link delete xen-br0
link add wire up master br0 type veth peer name neighbour
link set neighbour up
link add uplink up address 02:00:00:00:00:01 type veth peer name router
link set router up
address add 10.0.0.1/24 dev uplink
address add 2001:db8:f::1/64 dev uplink nodad
neighbour add 10.0.0.2 lladdr 02:00:00:00:00:02 dev uplink
neighbour add 2001:db8:f::2 lladdr 02:00:00:00:00:02 dev uplink
route add default via 10.0.0.2
route add default via 2001:db8:f::2";

const TAP: &str = "$(basename /sys/class/net/tap*)";

struct Link {
    lab: Sandbox,
    /// The interface where the guest's frames should arrive, and the MAC address to send them to.
    next_hop: (&'static str, &'static str),
    /// Each frame has a new source port, so that it is a new connection.
    port: Cell<u16>,
}

impl Link {
    fn bridged() -> Self {
        Self::new("mode=bridged,link=br0", ("neighbour", "ff:ff:ff:ff:ff:ff"))
    }

    fn routed() -> Self {
        let link =
            Self::new("mode=routed,link=main", ("router", "$(cat /sys/class/net/tap*/address)"));
        // The guest does not answer ARP or neighbour discovery.
        for address in ["192.0.2.2", "2001:db8::2"] {
            link.lab.run(&format!("ip neighbour replace {address} lladdr {GUEST_MAC} dev {TAP}"));
        }
        link
    }

    fn new(nicparams: &str, next_hop: (&'static str, &'static str)) -> Self {
        let lab = Sandbox::create();
        lab.write("links", LINKS);
        lab.run("ip -batch links; echo 1 | tee /proc/sys/net/ipv{4,6}/conf/all/forwarding");
        // The kernel must not drop a spoofed packet in the firewall's place.
        lab.run("echo 0 | tee /proc/sys/net/ipv4/conf/*/rp_filter");
        lab.init_cluster("-B memory=32 -H kvm:kvm_flag=disabled,vnet_hdr=false");
        lab.run(
            "gantry network add --network 192.0.2.0/24 --gateway 192.0.2.1 \
             --network6 2001:db8::/64 --gateway6 2001:db8::1 net1",
        );
        lab.run(&format!("gantry network connect -N {nicparams} net1"));
        lab.run(r#"cp "$REPO/hv/guest/tiny.img" ."#);
        let nic = format!("0:mac={GUEST_MAC},network=net1,ip=pool");
        lab.run(&format!("gantry instance add -s 1M --image $PWD/tiny.img --net {nic} web1"));
        Self { lab, next_hop, port: Cell::new(20_000) }
    }

    fn set_nic(&self, setting: &str) {
        self.lab.run(&format!("gantry instance modify --net 0:modify,{setting} web1"));
    }

    /// `direction` is `out` for a frame from the guest, and `in` for one to it.
    fn check_frame(&self, result: &str, direction: &str, frame: &str) {
        let (guest, peer) = if frame.contains("::") {
            ("2001:db8::2", "2001:db8:e::1")
        } else {
            ("192.0.2.2", "203.0.113.1")
        };
        let (kind, fields) = frame.split_once(' ').unwrap_or((frame, ""));
        let (outside, next_mac) = self.next_hop;
        let path = match direction {
            "out" => format!(
                "$(cat a/run/kvm/*/pid) {outside} {kind} mac={GUEST_MAC} to_mac={next_mac} \
                 src={guest} dst={peer}"
            ),
            "in" => format!(
                "router {TAP} {kind} mac=02:00:00:00:00:02 to_mac=02:00:00:00:00:01 \
                 src={peer} dst={guest}"
            ),
            other => panic!("{other} is not a direction"),
        };
        let port = self.port.replace(self.port.get() + 1);
        let send = format!(r#"python3 -S "$REPO/tests/lab/frame" {path} sport={port} {fields}"#);
        self.lab.run(&send).assert_is(result);
    }

    /// Each row has a result, a direction and a frame.
    fn check(&self, table: &str) {
        for (result, direction, frame) in rows(table) {
            self.check_frame(result, direction, frame);
        }
    }

    /// Each row has the results with `antispoof=ip` and with `mac`, and a frame. With `off` all
    /// must pass, which shows that only the firewall has dropped them.
    fn check_antispoof(&self, table: &str) {
        rows(table).for_each(|(result, _, frame)| self.check_frame(result, "out", frame));
        self.set_nic("antispoof=mac");
        rows(table).for_each(|(_, result, frame)| self.check_frame(result, "out", frame));
        self.set_nic("antispoof=off");
        rows(table).for_each(|(_, _, frame)| self.check_frame("passes", "out", frame));
    }
}

fn rows(table: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    table.lines().map(|line| {
        let row = line.split_once('#').map_or(line, |(row, _comment)| row);
        let (first, rest) = row.split_once(' ').expect("a row has three columns");
        let (second, frame) = rest.trim().split_once(' ').expect("a row has three columns");
        (first, second, frame.trim())
    })
}

#[test]
#[ignore = "needs the lab"]
fn a_bridged_guest_cannot_spoof() {
    let table = concat!(include_str!("packets/addresses.txt"), include_str!("packets/bridge.txt"));
    Link::bridged().check_antispoof(table);
}

#[test]
#[ignore = "needs the lab"]
fn a_routed_guest_cannot_spoof() {
    Link::routed().check_antispoof(include_str!("packets/addresses.txt"));
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_on_a_trunk_cannot_spoof() {
    let link = Link::bridged();
    // Not every kernel filters VLANs on bridges, so the interface gets a trunk's rules by hand.
    link.lab.run("nft flush set $(nft list tables bridge | cut -d ' ' -f 2-) untagged");
    link.check(include_str!("packets/trunk.txt"));
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_cannot_become_the_root_bridge() {
    let link = Link::bridged();
    link.lab.run("ip link set br0 type bridge stp_state 1");
    link.check("dropped out bpdu to_mac=01:80:c2:00:00:00");
    link.lab.run("cmp /sys/class/net/br0/bridge/{root,bridge}_id");
}

const RULE_SETS: &str = "
gantry firewall add first --rule in:drop,proto=tcp,port=22,peer=203.0.113.66 \
  --rule=in:accept,proto={tcp\\,port=22,udp\\,port=8000-8099,icmp,253} \
  --rule=in:accept,peer={198.51.100.0/25,2001:db8:a::/48} \
  --rule=out:accept,proto=tcp,port=25,peer={203.0.113.25,2001:db8:e::25} \
  --rule out:drop,proto=tcp,port=25
gantry firewall add second --rule in:drop,proto=tcp,port=22-23 --rule in:accept,proto=tcp,port=80
gantry firewall add shared --rule in:drop,proto=tcp,port=80 --rule in:accept,proto=tcp,port=23-24 \
  --rule out:drop";

#[test]
#[ignore = "needs the lab"]
fn the_first_matching_rule_decides() {
    let link = Link::routed();
    let lab = &link.lab;
    lab.run(RULE_SETS);
    link.set_nic("antispoof=off,firewall=first");
    link.check(include_str!("packets/one_set.txt"));
    link.set_nic("firewall=first+second");
    lab.run("gantry network set-firewall net1 shared");
    link.check(include_str!("packets/three_sets.txt"));

    let modify = "gantry firewall modify second";
    lab.assert_fails(&format!("{modify} --rule in:accept --rule in:accept,port=81"), "needs proto");
    link.check("dropped in tcp dport=81");
    let accept = "in:accept,proto=tcp";
    lab.run(&format!("{modify} --add-rule {accept},port=81 --remove-rule {accept},port=80"));
    link.check("passes in tcp dport=81");
    link.check("dropped in tcp dport=80");

    link.set_nic("firewall=none");
    link.check("dropped in tcp dport=22");
    lab.run("gantry network set-firewall net1 none");
    link.check("passes in tcp dport=22");
    link.check("passes out tcp dport=25");
}
