//! Takes a cluster from Debian 12 to 13, node by node, while a guest writes.

use gantry_lab::{Container, Hardware, Network, POLICY, Shell, Writer, boot, form_cluster};

use crate::drbd::{IN_SYNC_PATTERN, STATE_COMMAND};

const ADD_WRITER: &str =
    "gantry instance add -s 8M -H kvm:disk_cache=writethrough --image /srv/slow_writer.img";

/// The machines cannot run apt, so each gets a new system and keeps its state and volumes.
#[test]
#[ignore = "needs the lab"]
fn a_guest_on_drbd_outlives_the_kernels_and_qemus_of_both_nodes() {
    let mut machines = boot::<2>(Hardware::Debian12);
    machines.iter().for_each(|machine| machine.create_volume_group());
    form_cluster(&machines, "--enabled-disk-templates drbd");
    machines[0].run(&format!("{ADD_WRITER} --no-nics -t drbd -n lab2:lab1 web1"));
    let mut writer = Writer::default();

    for index in [1, 0] {
        writer.assert_continues(&machines[0]);
        machines[0].run("gantry instance migrate -f web1");
        machines[index].kill_daemon();
        machines[index].run("tar -C / -cf /dev/vdc var/lib/gantry; sync");
        machines[index].reinstall(Hardware::Debian13);
        machines[index].run("tar -C / -xf /dev/vdc; uname -r").assert_matches("deb13");
        machines[index].start_daemon();
        machines[1 - index].wait_for(STATE_COMMAND, IN_SYNC_PATTERN);
    }

    let master = &machines[0];
    writer.assert_continues(master);
    master.run("gantry instance migrate -f web1");
    master.run("gantry job list").assert_lacks("INSTANCE_(STARTUP|FAILOVER)");
    writer.assert_nothing_is_lost(master);
    master.wait_for("gantry cluster verify", "");
}

const PACKAGES: &str =
    "systemd-sysv dbus ifupdown iproute2 procps qemu-system-x86 qemu-utils nftables dnsmasq-base";

fn boot_node(network: &Network, image: &str, number: u8) -> Container {
    let node = network.boot(image, &format!("lab{number}.example"));
    let interface = format!(
        "auto eth0\nallow-hotplug eth0\niface eth0 inet static\naddress 192.0.2.{number}/24"
    );
    node.write("/etc/network/interfaces", &interface);
    node.write("/etc/hosts", "127.0.0.1 localhost\n192.0.2.1 lab1.example\n192.0.2.2 lab2.example");
    node.copy_in("hv/guest/slow_writer.img", "/srv/images/slow_writer.img");
    node.run("ifup eth0; dpkg -i /srv/shared/gantry_*.deb");
    node
}

/// Only the download uses the host's network.
fn upgrade_with_apt(node: &Container) {
    let apt = "DEBIAN_FRONTEND=noninteractive apt-get -qq -y -o APT::Install-Recommends=false \
               -o Dpkg::Options::=--force-confold -o Dpkg::Options::=--force-unsafe-io";
    node.copy_in("/etc/resolv.conf", "/etc/resolv.conf");
    Shell::host().run(&format!(
        r#". tests/lab/environment
        nsenter --mount --target {} sh -ec "echo deb $(mirror) trixie main >/etc/apt/sources.list
          {apt} update; {apt} --download-only full-upgrade""#,
        node.init_pid()
    ));
    node.run(&format!("{apt} full-upgrade >/var/log/upgrade"));
    node.run("qemu-system-x86_64 --version").assert_matches("version 10\\.");
}

#[test]
#[ignore = "needs the lab, and systemd-container"]
fn apt_upgrades_each_node_under_a_running_guest() {
    let image = Shell::host().run(&format!("RELEASE=bookworm tests/lab/debian {PACKAGES}"));
    let network = Network::create();
    network.build_packages();
    let mut nodes = [1, 2].map(|number| boot_node(&network, image.text(), number));
    nodes[0].run(&format!(
        "gantry cluster init --candidate-pool-size 1 --enabled-disk-templates sharedfile \
         --shared-file-storage-dir /srv/shared/disks -B memory=32 {POLICY} c.example
         systemctl enable --now gantry"
    ));
    let added = nodes[0].run("gantry node add --print-token lab2.example");
    nodes[1].run(&format!("gantry join {}; systemctl enable --now gantry", added.join_token()));
    nodes[0].run("gantry network create private");
    let add = ADD_WRITER.replace("/srv/", "/srv/images/");
    nodes[0].run(&format!("{add} --net 0:network=private -n lab2 web1"));
    let mut writer = Writer::default();

    // Each node is upgraded under the guest, and only rebooted after the guest has left.
    for (index, other) in [(1, "lab1"), (0, "lab2")] {
        writer.assert_continues(&nodes[0]);
        upgrade_with_apt(&nodes[index]);
        nodes[index].run("dpkg -i /srv/shared/gantry_*.deb");
        writer.assert_continues(&nodes[0]);
        nodes[0].run(&format!("gantry instance migrate -f -n {other} web1"));
        nodes[index].run("systemctl stop gantry");
        nodes[index].power_off();
        nodes[index].power_on(&network);
        nodes[index].run("ifup eth0; systemctl restart gantry");
        nodes[0].wait_for("gantry cluster verify", "");
    }

    let guest = nodes[1].run("cat /var/lib/gantry/run/kvm/*/pid");
    nodes[1].run("dpkg --purge gantry").assert_matches("guests keep running");
    nodes[1].run("dpkg -i /srv/shared/gantry_*.deb; systemctl enable --now gantry");
    nodes[1].run("cat /var/lib/gantry/run/kvm/*/pid").assert_is(guest.text());
    nodes[0].run("gantry job list").assert_lacks("INSTANCE_(STARTUP|FAILOVER)");
    writer.assert_nothing_is_lost(&nodes[0]);
}
