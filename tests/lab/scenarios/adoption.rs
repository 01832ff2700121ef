//! Adopts a real Ganeti cluster while its guests write, as `docs/adoption.md` describes it.

mod systemd;

use gantry_lab::{Hardware, Machine, POLICY, Shell, boot};

/// The guests that run from the beginning to the end.
const GUESTS: [&str; 3] = ["drbd1", "plain1", "file1"];

/// The columns that both programs must agree on.
const LIST_OPTIONS: &str = "list --no-headers --separator=: --units=m \
    -o name,uuid,status,pnode,snodes,disk_template,disk.sizes,nic.macs,nic.ips,tags,be/maxmem";

fn ganeti_cluster() -> [Machine; 3] {
    let machines = boot(Hardware::Ganeti);
    for machine in &machines {
        machine.install_ssh_key();
        machine.create_volume_group();
        machine.run(&format!(
            "set -- {}\n{}",
            machine.number(),
            include_str!("../ganeti/prepare-node")
        ));
        machine.run(include_str!("../ganeti/add-os"));
        machine.write("/usr/bin/systemctl", include_str!("../ganeti/systemctl"));
        machine.run("chmod +x /usr/bin/systemctl");
    }
    let master = &machines[0];
    // One candidate, because emulated machines on a busy host would lose elections.
    master.run(&format!(
        "gnt-cluster init --no-etc-hosts --no-ssh-init -s 198.51.100.1 --master-netdev xen-br0 \
         --enabled-disk-templates drbd,plain,file --enabled-hypervisors kvm -B memory=32 {POLICY} \
         -H kvm:kvm_path=/usr/bin/qemu-system-x86_64,kernel_path=,migration_bandwidth=1000 \
         --candidate-pool-size 1 c.example"
    ));
    master.write("users", "ann secret write");
    master.run("install -m 640 -o gnt-rapi -g gnt-masterd users /var/lib/ganeti/rapi");
    for number in [2, 3] {
        master.run(&format!(
            "gnt-node add --no-ssh-key-check -s 198.51.100.{number} lab{number}.example"
        ));
    }
    // The first one takes minor 0 on lab2, so that drbd1 has two different minors.
    let instances = [
        "-t drbd -n lab2:lab3 stopped1",
        "-t drbd -n lab1:lab2 -H kvm:vnc_bind_address=127.0.0.1 drbd1",
        "-t plain -n lab2 --tags role:db plain1",
        "-t file -n lab3 file1",
    ];
    for options in instances {
        master.run(&format!("gnt-instance add --no-start -o writer -s 8M {options}"));
    }
    master.run(&format!("gnt-instance startup --force-multiple {}", GUESTS.join(" ")));
    for (machine, guest) in machines.iter().zip(GUESTS) {
        assert_writes_under_ganeti(machine, guest);
        // Without its boot sector, a guest that is restarted never writes again.
        let disk = format!("/run/ganeti/instance-disks/{guest}:0");
        machine.run(&format!("dd if=/dev/zero of={disk} count=1 oflag=direct conv=notrunc"));
    }
    machines
}

/// The guest checks each block before it overwrites it, and stops at the first that is wrong. So
/// 256 more blocks show that it has lost none.
#[track_caller]
fn assert_writes(machine: &Shell, console: &str) {
    let last_block = format!(
        "{{ timeout 4 {console} || [ $? = 124 ]; }} | grep -ao 'ACK [0-9]*' | \
         tail -n 2 | sed -n '1s/ACK //p'"
    );
    let first = machine.wait_for(&last_block, ".").text().to_owned();
    machine.wait_for(&format!("last=$({last_block}); echo $((last > {first} + 256))"), "^1$");
}

#[track_caller]
fn assert_writes_under_ganeti(machine: &Shell, guest: &str) {
    assert_writes(
        machine,
        &format!("socat -u UNIX:/run/ganeti/kvm-hypervisor/ctrl/{guest}.serial -"),
    );
}

#[track_caller]
fn assert_all_write_under_gantry(master: &Machine) {
    for guest in GUESTS {
        assert_writes(master, &format!("gantry instance console {guest}"));
    }
}

#[track_caller]
fn assert_verifies(master: &Shell, command: &str) {
    master.wait_for(command, "").assert_lacks("ERROR|WARNING");
}

/// Kills the daemon of a machine as soon as `guest` has two QEMUs there.
fn kill_daemon_during_move(machine: &Machine, guest: &str) {
    machine.write(
        "/tmp/kill-daemon",
        &format!(
            "until [ $(pgrep -cf '^[^ ]*qemu[^ ]* -name {guest} ') -ge 2 ]; do sleep 0.5; done
             kill -9 $(cat /run/gantry.pid) && touch /tmp/killed"
        ),
    );
    machine.run("rm -f /tmp/killed; setsid -f sh /tmp/kill-daemon >/dev/null 2>&1");
}

/// Runs a command, and kills it when it prints `line`.
fn interrupt(machine: &Shell, command: &str, line: &str) {
    machine.run(&format!(
        ": >/tmp/output; {command} >>/tmp/output 2>&1 &
         until grep -q '{line}' /tmp/output; do
           kill -0 $! || {{ cat /tmp/output; false; }}; sleep 0.5
         done
         kill -9 $!"
    ));
}

fn list_instances(master: &Shell, command: &str) -> String {
    master.run(&format!("{command} {LIST_OPTIONS}")).text().to_owned()
}

fn adopt_with_crashes([lab1, lab2, _]: &[Machine; 3]) {
    let listed = list_instances(lab1, "gnt-instance");
    let drbd_options = lab2.run("drbdsetup show").text().to_owned();
    lab1.run("gantry adopt check").assert_matches("3 are running, and 3 of those can move live");
    lab2.run("test ! -e /var/lib/gantry -a ! -e /var/lib/gantry-adoption");

    interrupt(lab1, "gantry adopt start --force", "Checking the cluster again");
    interrupt(lab1, "gantry adopt start --force", "Starting Gantry on lab3");
    kill_daemon_during_move(lab1, "drbd1");
    lab1.run("gantry adopt start --force").assert_lacks("still with Ganeti");
    lab1.run("test -e /tmp/killed");

    assert_eq!(list_instances(lab1, "gantry instance"), listed);
    lab2.run("drbdsetup show").assert_is(&drbd_options);
    lab1.wait_for("ip address show to 192.0.2.100", "valid_lft [0-9]");
    assert_all_write_under_gantry(lab1);
    assert_verifies(lab1, "gantry cluster verify --live");
}

fn use_on_trial([lab1, lab2, _]: &[Machine; 3]) {
    // This is how Ganeti's watcher starts it.
    lab2.run("/usr/lib/ganeti/daemon-util check-and-start ganeti-noded || true");
    lab2.assert_fails("pgrep -x ganeti-noded", "");

    lab1.run("gantry gateway run >/var/log/gateway 2>&1 & echo $! >/tmp/gateway");
    // Every certificate that Ganeti creates has the same name.
    let curl = "curl -fsS --cacert /var/lib/ganeti/rapi.pem -u ann:secret --connect-to ::c.example";
    lab1.wait_for(&format!("{curl} https://ganeti.example.com:5080/2/instances"), "plain1");
    lab1.run("kill $(cat /tmp/gateway)");

    lab1.assert_fails("gantry instance snapshot file1", "gantry adopt commit");
    lab1.run("gantry instance migrate -f drbd1");
    lab1.run("gantry instance replace-disks -n lab3 drbd1");
    lab1.run("gantry instance grow-disk plain1 0 4M; gantry instance add-tags file1 tried");
    lab1.run("gantry instance add -t drbd -n lab1:lab3 -o writer -s 8M new1");
}

#[test]
#[ignore = "needs the lab"]
fn a_cluster_is_adopted_used_handed_back_and_adopted_again() {
    let machines = ganeti_cluster();
    let [lab1, lab2, lab3] = &machines;
    adopt_with_crashes(&machines);
    use_on_trial(&machines);

    let listed = list_instances(lab1, "gantry instance");
    kill_daemon_during_move(lab3, "file1");
    interrupt(lab1, "gantry adopt hand-back --force", "Starting Ganeti");
    lab3.run("test -e /tmp/killed");
    lab1.run("gantry adopt hand-back --force").assert_lacks("Warning");
    assert_eq!(list_instances(lab1, "gnt-instance"), listed);
    lab1.run("ip address show to 192.0.2.100").assert_matches("valid_lft forever");
    assert_writes_under_ganeti(lab1, "new1");
    lab1.run("gnt-instance remove -f --shutdown-timeout 0 new1");
    lab1.run("gnt-instance migrate -f drbd1");
    assert_writes_under_ganeti(lab3, "drbd1");
    assert_verifies(lab1, "gnt-cluster verify");

    lab1.run("gantry adopt start --force; gantry adopt commit --force");
    lab1.assert_fails("gantry adopt hand-back --force", "it is committed");
    lab1.run("gantry instance startup stopped1; gantry instance modify --protected yes file1");
    // A changed secret or HMAC shows only when the replicas connect again.
    lab2.run("drbdsetup down resource1");
    lab1.run("gantry instance activate-disks --wait-for-sync drbd1");
    assert_all_write_under_gantry(lab1);
    assert_verifies(lab1, "gantry cluster verify --live");
}
