//! A rolling reboot of three voters. They need an idle host, or they lose their elections.

use gantry_lab::{Machine, poll};

const MAINTAIN: &str =
    "gantry cluster maintain -f --timeout 10m --reboot -- 'echo done >>/root/maintained; sync'";

/// The machines have no service manager, so their `reboot` only asks the scenario for it.
fn reboot_next(machines: &mut [Machine; 3]) {
    let asks = |machine: &Machine| machine.try_run("test -e /run/reboot").succeeded();
    let Some(index) = poll(|| machines.iter().position(asks), Option::is_some) else {
        panic!("no node reboots: {}", machines[0].try_run("gantry workflow info 1"));
    };
    let machine = &mut machines[index];
    machine.assert_fails("pgrep -r R,S,D qemu-system", "");
    machine.run("gantry cluster getmaster").assert_lacks(&format!("lab{}", machine.number()));
    machine.power_off();
    machine.power_on();
    machine.start_daemon();
}

#[test]
#[ignore = "needs the lab"]
fn all_nodes_reboot_once_although_the_client_is_killed() {
    let mut machines = crate::drbd::cluster::<3>();
    for machine in &machines {
        machine.write("/sbin/reboot", "#!/bin/sh\ntouch /run/reboot");
        machine.run("chmod +x /sbin/reboot; sync");
    }
    let lab1 = &machines[0];
    lab1.add_guest("-t drbd -n lab2:lab3 -s 8M");
    lab1.wait_for_guest_boot(1);
    lab1.run("gantry cluster modify --candidate-pool-size 3");
    lab1.wait_for("gantry cluster info", "^Voting nodes: lab1.*lab2.*lab3");
    lab1.wait_for("gantry cluster verify", "");

    let client = lab1.run(&format!("{MAINTAIN} >/var/log/maintain 2>&1 & echo $!"));
    lab1.wait_for("gantry workflow list", "maintenance +running");
    lab1.run(&format!("kill -9 {}", client.text()));
    for _ in 0..machines.len() {
        reboot_next(&mut machines);
    }

    let [lab1, lab2, _] = &machines;
    lab1.run("timeout 600 gantry workflow watch 1");
    for machine in &machines {
        machine.run("cat /root/maintained").assert_is("done");
    }
    lab1.run("gantry instance list --no-headers --separator=: -o pnode,snodes,status,disk_health")
        .assert_is("lab2.example:lab3.example:running:ok");
    let count_boots =
        "dd if=$(echo /dev/xenvg/*_data) iflag=direct skip=1 count=1 | od -An -tu4 -N4";
    lab2.run(count_boots).assert_is("1");
}

#[test]
#[ignore = "needs the lab"]
fn an_offline_node_stops_its_replica() {
    let [lab1, lab2] = crate::drbd::cluster();
    lab1.add_guest("-t drbd -n lab1:lab2 -s 8M");
    lab1.run("gantry cluster modify --maintain-node-health yes");
    lab2.run("drbdsetup show").assert_matches("^resource");
    lab1.run("gantry node modify -f --offline yes lab2");
    lab2.wait_for("drbdsetup show | sed '/^#/d' | wc -l", "^0$");
}
