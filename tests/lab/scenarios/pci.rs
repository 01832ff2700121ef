//! Scenarios that give a nested guest an emulated network card, and send packets through it.

use gantry_lab::{Hardware, Machine, Shell, boot, form_cluster};

use crate::network::Guest;

/// The node keeps the card on bus 1, with 10.7.0.1, and with 10.7.100.1 in VLAN 100.
const SET_UP_CARDS: &str = "
    own=$(ls /sys/bus/pci/devices/0000:01:00.0/net)
    ip link set $own up; ip address add 10.7.0.1/24 dev $own
    ip link add v100 up link $own type vlan id 100; ip address add 10.7.100.1/24 dev v100
    ip link set $(ls /sys/bus/pci/devices/0000:03:00.0/net) name sriov up
    echo 2 >/sys/bus/pci/devices/0000:03:00.0/sriov_numvfs";

const QEMU: &str = "/proc/$(pgrep -f '^[^ ]*qemu-system.*-name web1')";

const WGET: &str = "busybox wget -qO-";
const POOLS: &str = "http://lab:secret@127.0.0.1:5080/3/pci-pools";

fn node_with_cards() -> Machine {
    let machines = boot(Hardware::Pci);
    // Debian's kernel for virtual machines has no drivers for these cards.
    for file in ["vmlinuz", "guest-pci.gz"] {
        let read = format!(". tests/lab/environment; cat \"$dir/xen/{file}\"");
        machines[0].pipe_from(&Shell::host(), &read, &format!("cat >/srv/{file}"));
    }
    machines[0].run(SET_UP_CARDS);
    let options = "--enabled-disk-templates file -H 'kvm:kvm_flag=enabled,\
        kernel_path=/srv/vmlinuz,initrd_path=/srv/guest-pci.gz,\
        kernel_args=quiet cryptomgr.notests mitigations=off norandmaps no_timer_check'";
    form_cluster(&machines, options);
    let [lab] = machines;
    lab
}

#[test]
#[ignore = "needs the lab"]
fn a_whole_card_serves_one_guest_after_the_other() {
    let lab = node_with_cards();
    lab.run("gantry doctor || true").assert_matches("pci passthrough.*IOMMU groups");
    let create = |address| format!("gantry pci add --device lab1.example={address} cards");
    lab.assert_fails(&create("01:00.0"), "interface is up");
    lab.assert_fails(&create("00:1f.2"), "the node uses|shares IOMMU group|cannot be reset");
    lab.run(&create("02:00.0"));

    let options = "--no-nics --pci-devices cards -B memory=192";
    let first = Guest::start(&lab, "web1", options, "10.7.0.2");
    assert!(first.can_reach("10.7.0.1"));
    lab.run(&format!("grep ^Uid {QEMU}/status")).assert_lacks(r"\s0\s");
    lab.assert_fails("gantry instance suspend web1", "PCI devices from a pool");

    // After this change the master counts the card as free, so only the node can refuse it.
    lab.run("gantry instance modify --pci-devices none web1");
    let remove = "gantry pci modify --remove-device lab1.example=02:00.0 cards";
    lab.assert_fails(remove, "instance web1 has 0000:02:00.0");
    lab.kill_daemon();
    lab.start_daemon();
    lab.run(&format!("gantry instance add -s 4M --no-install {options} web2"));
    lab.assert_fails("gantry instance startup web2", "web1 has 0000:02:00.0");
    assert!(first.can_reach("10.7.0.1"));

    lab.run("gantry instance shutdown --timeout 0 web1; gantry instance remove -f web2");
    let options = format!("{options} -H kvm:machine_version=q35");
    assert!(Guest::start(&lab, "web3", &options, "10.7.0.3").can_reach("10.7.0.1"));
}

#[test]
#[ignore = "needs the lab"]
fn a_virtual_function_has_the_address_and_the_vlan_of_its_interface() {
    let lab = node_with_cards();
    lab.assert_fails("gantry pci add --device lab1.example=03:00.0 fast", "virtual functions");
    lab.start_gateway("--no-tls");
    let body = r#"{"name": "fast", "virtual_functions_of": ["lab1.example=03:00.0"]}"#;
    lab.run(&format!("{WGET} --header Content-Type:application/json --post-data '{body}' {POOLS}"));
    lab.wait_for(&format!("{WGET} {POOLS}/fast"), r#""sriov".*0000:03:10.2"#);
    let options = "-B memory=192 --net 0:mode=sriov,link=fast,vlan=100,mac=aa:00:00:00:00:07";
    let guest = Guest::start(&lab, "web1", options, "10.7.100.2");
    assert!(guest.can_reach("10.7.100.1"));
    lab.run("ip neighbour show dev v100").assert_matches("10.7.100.2 .*aa:00:00:00:00:07");
    guest.configure("eth0", "10.7.0.2");
    assert!(!guest.can_reach("10.7.0.1"), "it has left its VLAN");

    lab.run("gantry instance shutdown --timeout 0 web1");
    lab.run("ip link show sriov").assert_lacks("aa:00:00:00:00:07|vlan 100");
    lab.run("echo 0 >/sys/bus/pci/devices/0000:03:00.0/sriov_numvfs");
    lab.assert_fails("gantry instance startup web1", "there is no device at 0000:03:");
    lab.run("gantry cluster verify --live || true").assert_matches("pool fast has an unusable");
}
