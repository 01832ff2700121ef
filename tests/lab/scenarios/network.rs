//! Scenarios that check network settings by sending packets.

mod rate_limits;

use std::sync::atomic::{AtomicU32, Ordering};

use gantry_lab::{Hardware, Machine, boot, form_cluster};

const FILTER_VLANS: &str = "ip link set xen-br0 type bridge vlan_filtering 1";

/// A Linux guest with a shell on its console.
pub(crate) struct Guest<'a> {
    master: &'a Machine,
    name: &'a str,
}

impl<'a> Guest<'a> {
    pub(crate) fn start(master: &'a Machine, name: &'a str, options: &str, address: &str) -> Self {
        let memory = if options.contains("-B ") { "" } else { "-B memory=128" };
        master.run(&format!("gantry instance add -s 4M --no-install {memory} {options} {name}"));
        master.run(&format!("gantry instance startup {name}"));
        master.wait_for(&format!("timeout 5 gantry instance console {name} || true"), "READY");
        let guest = Self { master, name };
        guest.configure("eth0", address);
        guest
    }

    pub(crate) fn succeeds(&self, command: &str) -> bool {
        // The console replays earlier output, so each command needs a unique marker.
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let marker = format!("exit{}=", NEXT.fetch_add(1, Ordering::Relaxed));
        let output = self.master.run(&format!(
            "timeout 120 gantry instance console {} <<<'{command}; echo {marker}$?' >/tmp/console &
             until grep -ao '{marker}[0-9]' /tmp/console; do kill -0 $!; sleep 0.3; done; kill $!",
            self.name
        ));
        output.text().ends_with("=0")
    }

    #[track_caller]
    pub(crate) fn configure(&self, interface: &str, address: &str) {
        let up = format!("until ip link set {interface} up; do sleep 1; done");
        assert!(self.succeeds(&format!("{up}; ip address add {address}/24 dev {interface}")));
    }

    pub(crate) fn can_reach(&self, address: &str) -> bool {
        self.succeeds(&format!("ping -c 3 -W 3 {address}"))
    }

    pub(crate) fn hotplug_nic(&self, options: &str) {
        self.master.run(&format!("gantry instance modify --net add:{options} {}", self.name));
    }
}

pub(crate) fn kvm_cluster<const N: usize>() -> [Machine; N] {
    let machines = boot(Hardware::Kvm);
    for machine in &machines {
        machine.create_volume_group();
        machine.run("cp /opt/srv/vmlinux /srv");
    }
    let options = "--enabled-disk-templates file,drbd -H 'kvm:kvm_flag=enabled,\
        kernel_path=/srv/vmlinux,initrd_path=/srv/shell,\
        kernel_args=quiet cryptomgr.notests mitigations=off norandmaps no_timer_check'";
    form_cluster(&machines, options);
    machines
}

/// Gives the node an address in VLAN 100, in a namespace behind an uplink of the bridge.
fn add_neighbour(lab: &Machine) {
    lab.run(
        "ip netns add far; ip link add uplink up master xen-br0 type veth peer eth0 netns far
         ip -n far link set eth0 up; ip -n far link add v100 up link eth0 type vlan id 100
         ip -n far address add 192.0.2.100/24 dev v100",
    );
}

/// Starts the switch `ovs`, with 10.9.0.100 in VLAN 100 and 10.9.0.200 in VLAN 200.
fn start_switch(lab: &Machine) {
    lab.run("/usr/share/openvswitch/scripts/ovs-ctl start --system-id=lab; ovs-vsctl add-br ovs");
    for vlan in [100, 200] {
        lab.run(&format!(
            "ip netns add v{vlan}; ip link add v{vlan} up type veth peer eth0 netns v{vlan}
             ip -n v{vlan} link set eth0 up; ip -n v{vlan} address add 10.9.0.{vlan}/24 dev eth0
             ovs-vsctl add-port ovs v{vlan} tag={vlan}"
        ));
    }
}

#[track_caller]
fn assert_only_in_vlan_100(lab: &Machine) {
    lab.wait_for("ip netns exec far busybox ping -c 1 -W 5 192.0.2.77", " 0% packet loss");
    lab.assert_fails("busybox ping -c 3 -W 3 192.0.2.77", "100% packet loss");
}

#[test]
#[ignore = "needs the lab"]
fn vlans_keep_guests_apart_also_after_hotplug_and_migration() {
    let [lab1, lab2] = kvm_cluster();
    let add = "gantry instance add -n lab1 -s 4M --image /srv/tiny.img --net 0:vlan=100 web1";
    lab1.assert_fails(add, "vlan_filtering");
    lab1.run(FILTER_VLANS);
    lab2.run(FILTER_VLANS);
    let one = Guest::start(&lab1, "one", "-n lab1 --net 0:vlan=100", "192.0.2.71");
    let two = Guest::start(&lab1, "two", "-t drbd -n lab1:lab2 --net 0:vlan=200", "192.0.2.72");

    one.hotplug_nic("vlan=300");
    one.configure("eth1", "10.3.0.1");
    two.hotplug_nic("vlan=:300:400");
    two.configure("eth1", "10.9.0.2");
    for (vlan, address) in [(300, "10.3.0.2"), (100, "10.1.0.2")] {
        assert!(two.succeeds(&format!("ip link add link eth1 name v{vlan} type vlan id {vlan}")));
        two.configure(&format!("v{vlan}"), address);
    }
    one.configure("eth0", "10.1.0.1");

    let check = || {
        assert!(two.can_reach("10.3.0.1"), "a VLAN of the trunk");
        assert!(!two.can_reach("10.1.0.1"), "a tag that the trunk lacks");
        assert!(!two.can_reach("192.0.2.71"), "another access VLAN");
        assert!(!two.can_reach("192.0.2.1"), "the network of the nodes");
    };
    check();
    lab1.run("gantry instance migrate -f two");
    check();
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_gets_jumbo_frames_and_leaves_its_bridge_as_it_was() {
    let [lab] = kvm_cluster();
    lab.run(
        "ip link add jumbo up type bridge; ip address add 10.9.0.1/24 dev jumbo
         ip link add uplink up mtu 9000 address fc:00:00:00:00:01 master jumbo type veth",
    );
    let guest = Guest::start(&lab, "one", "--net 0:link=jumbo", "10.9.0.2");
    assert!(guest.succeeds("ip link set eth0 mtu 9000 && ping -c 3 -s 8900 10.9.0.1"));
    guest.hotplug_nic("link=jumbo");
    lab.run("cat /sys/class/net/jumbo/{mtu,address}").assert_is("9000\nfc:00:00:00:00:01");
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_gets_the_mtu_and_link_of_its_network_and_changes_at_its_next_start() {
    let [lab] = kvm_cluster();
    lab.run(
        "ip link add br-old up type bridge; ip address add 10.9.0.1/24 dev br-old
         ip link add br-new up type bridge
         gantry network add --network 10.9.0.0/24 --mtu 1400 net1
         gantry network connect -N link=br-old net1",
    );
    let guest = Guest::start(&lab, "one", "--net 0:network=net1,ip=10.9.0.2", "10.9.0.2");
    assert!(guest.succeeds("ip link show eth0 | grep mtu.1400"));
    lab.run("cat /sys/class/net/br-old/mtu").assert_is("1500");

    lab.run("gantry network modify --mtu 1300 net1; gantry network connect -N link=br-new net1");
    assert!(guest.can_reach("10.9.0.1"), "it is still on the old bridge");

    lab.run(
        "gantry instance shutdown --timeout 0 one; gantry instance startup one
         ip address del 10.9.0.1/24 dev br-old; ip address add 10.9.0.1/24 dev br-new",
    );
    // The console may replay the first boot, so wait until the new guest reads its input.
    let ask = "echo 'ip link show eth0' | timeout 5 gantry instance console one || true";
    lab.wait_for(ask, "mtu 1300");
    guest.configure("eth0", "10.9.0.2");
    assert!(guest.can_reach("10.9.0.1"), "it is on the new bridge");
}

#[test]
#[ignore = "needs the lab"]
fn open_vswitch_puts_a_guest_into_its_vlan() {
    let [lab] = kvm_cluster();
    start_switch(&lab);
    let guest = Guest::start(&lab, "one", "--net 0:mode=openvswitch,link=ovs,vlan=100", "10.9.0.2");
    assert!(guest.can_reach("10.9.0.100"));
    assert!(!guest.can_reach("10.9.0.200"));
}

#[test]
#[ignore = "needs the lab"]
fn a_routed_guest_uses_its_table_and_keeps_its_gateway_after_a_migration() {
    let [lab1, lab2] = kvm_cluster();
    // Only table 100 leads to the router.
    for lab in [&lab1, &lab2] {
        lab.run(
            "ip netns add far; ip link add uplink up type veth peer eth0 netns far
             ip -n far link set eth0 up; ip -n far address add 10.8.0.1/24 dev eth0
             ip -n far address add 203.0.113.1 dev eth0; ip -n far route add default via 10.8.0.2
             ip address add 10.8.0.2/24 dev uplink; sysctl net.ipv4.conf.uplink.forwarding=1
             ip route add default via 10.8.0.1 table 100; ip rule add iif uplink table 100",
        );
    }
    let options = "-t drbd -n lab1:lab2 --net 0:mode=routed,link=100,ip=10.7.0.5";
    let guest = Guest::start(&lab1, "one", options, "10.7.0.5");
    assert!(guest.succeeds("ip route add default via 10.7.0.1"));
    assert!(guest.can_reach("203.0.113.1"));

    lab1.run("gantry instance migrate -f one");
    assert!(guest.can_reach("203.0.113.1"));
    lab1.wait_for("ip rule show table 100 | wc -l", "^1$");
}

#[test]
#[ignore = "needs the lab"]
fn a_container_is_only_in_its_vlan() {
    let machines = boot(Hardware::Plain);
    let [lab] = &machines;
    lab.run(&format!("modprobe loop; {FILTER_VLANS}"));
    add_neighbour(lab);
    form_cluster(&machines, "--enabled-hypervisors lxc --enabled-disk-templates file");
    lab.run("gantry instance add -s 8M --image /srv/root.img --net 0:vlan=100 web1");
    lab.run(
        "nsenter -n -t $(pgrep -nf '^/bin/sh /sbin/init') ip address add 192.0.2.77/24 dev eth0",
    );
    assert_only_in_vlan_100(lab);
}

#[test]
#[ignore = "needs the lab"]
fn a_xen_guest_is_only_in_its_vlan() {
    let lab = crate::smoke::xen_cluster();
    lab.run(FILTER_VLANS);

    lab.run("gantry instance add -n lab1 -s 4M --no-install -B memory=128 --net 0:vlan=100 web1");
    lab.run("gantry instance startup web1");

    // This kernel has no veth, so the node itself changes its VLAN.
    lab.run("bridge vlan add dev xen-br0 vid 100 pvid untagged self");
    lab.wait_for("busybox ping -c 1 -W 5 192.0.2.77", " 0% packet loss");
    lab.run("bridge vlan add dev xen-br0 vid 1 pvid untagged self");
    lab.assert_fails("busybox ping -c 3 -W 3 192.0.2.77", "100% packet loss");
}

#[test]
#[ignore = "needs the lab"]
fn a_routed_xen_guest_is_reached_without_the_bridge() {
    let lab = crate::smoke::xen_cluster();
    let nic = "--net 0:mode=routed,link=main,ip=192.0.2.77";
    lab.run(&format!("gantry instance add -n lab1 -s 4M --no-install -B memory=128 {nic} web1"));
    lab.run("gantry instance startup web1");

    // The guest has no route to the node's other addresses.
    lab.wait_for("busybox ping -I 192.0.2.1 -c 1 -W 5 192.0.2.77", " 0% packet loss");
    assert!(!lab.run("ip route get 192.0.2.77").matches("xen-br0"));
}

#[test]
#[ignore = "needs the lab"]
fn a_routed_container_reaches_a_router_through_its_ipv6_gateway() {
    let machines = boot(Hardware::Plain);
    let [lab] = &machines;
    lab.run(
        "modprobe loop; sysctl net.ipv6.conf.all.forwarding=1
         ip netns add far; ip link add uplink up type veth peer eth0 netns far
         ip -n far link set eth0 up; ip -n far address add 2001:db8:1::1/64 dev eth0 nodad
         ip -n far route add default via 2001:db8:1::2
         ip address add 2001:db8:1::2/64 dev uplink nodad",
    );
    form_cluster(&machines, "--enabled-hypervisors lxc --enabled-disk-templates file");
    lab.run(
        "gantry network add --network6 2001:db8::/64 --gateway6 fe80::1 net6
         gantry network connect --nic-parameters mode=routed,link=main net6
         gantry instance add -s 8M --image /srv/root.img --net 0:network=net6,ip=2001:db8::5 web1",
    );

    let inside = "nsenter -n -t $(pgrep -nf '^/bin/sh /sbin/init')";
    lab.run(&format!("{inside} ip address add 2001:db8::5/64 dev eth0 nodad"));
    lab.run(&format!("{inside} ip route add default via fe80::1 dev eth0"));
    lab.wait_for(&format!("{inside} busybox ping -c 1 -W 5 2001:db8:1::1"), " 0% packet loss");
}

#[test]
#[ignore = "needs the lab"]
fn a_container_on_open_vswitch_is_in_its_vlan_also_after_it_has_rebooted() {
    let machines = boot(Hardware::Plain);
    let [lab] = &machines;
    lab.run("modprobe loop");
    start_switch(lab);
    form_cluster(&machines, "--enabled-hypervisors lxc --enabled-disk-templates file");
    let nic = "--net 0:mode=openvswitch,link=ovs,vlan=100";
    lab.run(&format!("gantry instance add -s 8M --image /srv/root.img {nic} web1"));

    let init = "$(pgrep -nf '^/bin/sh /sbin/init')";
    let check = || {
        // This fails while the interface is still the old one, which has the address.
        let configure = format!("nsenter -n -t {init} ip address add 10.9.0.2/24 dev eth0");
        lab.wait_for(&format!("{configure} && echo added"), "^added$");
        lab.wait_for("ip netns exec v100 busybox ping -c 1 -W 5 10.9.0.2", " 0% packet loss");
        lab.assert_fails("ip netns exec v200 busybox ping -c 3 -W 3 10.9.0.2", "100% packet loss");
    };
    check();
    // This command is killed together with the container.
    drop(lab.try_run(&format!("nsenter -p -t {init} busybox reboot -f")));
    check();

    lab.run("gantry instance shutdown --timeout 0 web1");
    lab.run("ovs-vsctl list-ports ovs").assert_is("v100\nv200");
}
