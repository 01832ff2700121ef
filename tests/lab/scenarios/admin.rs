//! Tools of administrators that need real machines.
//!
//! covers: C258 C264

use gantry_lab::{Hardware, Machine, Sandbox, Shell, boot, form_cluster};

use crate::drbd::{IN_SYNC_PATTERN, STATE_COMMAND};

/// These methods cannot succeed in `tests/gateway`.
#[test]
#[ignore = "needs the lab"]
fn ganetis_client_changes_storage_and_resets_a_node() {
    let [lab1, mut lab2] = crate::drbd::cluster();
    lab1.start_gateway("");
    let port = lab1.forward_port(5080);
    let client = Sandbox::with_host_network();
    client.run("apt-get download python3-ganeti-rapi; dpkg -x ./*.deb .");
    let call = |method: &str, arguments: &str| {
        client.run(&format!(
            "export PYTHONPATH=usr/lib/python3/dist-packages
             \"$REPO/tests/lab/call-rapi\" {port} {method} '{arguments}'"
        ));
    };

    lab2.run("vgextend xenvg /dev/vdc");
    call("ModifyNodeStorageUnits", r#"["lab2.example", "lvm-pv", "/dev/vdc", false]"#);
    lab2.run("pvs --noheadings -o attr /dev/vdc").assert_is("u--");

    lab2.run("wipefs -a /dev/vdc");
    call("RepairNodeStorageUnits", r#"["lab2.example", "lvm-vg", "xenvg"]"#);
    lab2.run("sync; vgs --noheadings -o pv_count xenvg").assert_is("1");

    call("PowercycleNode", r#"["lab2.example"]"#);
    lab2.wait_for_reset();
    lab2.power_on();
    lab2.start_daemon();
}

#[test]
#[ignore = "needs the lab"]
fn a_cluster_with_a_guest_on_drbd_is_merged_into_another() {
    let machines = boot(Hardware::Plain);
    let [lab1, lab2, lab3] = &machines;
    machines.iter().for_each(Machine::create_volume_group);
    form_cluster(&machines[..1], "--enabled-disk-templates drbd,plain");
    lab1.run("gantry cluster rename -f west.example");
    form_cluster(&machines[1..], "--enabled-disk-templates drbd,plain");
    lab2.add_guest("-t drbd -n lab3:lab2 -s 4M");
    lab2.wait_for_guest_boot(1);

    lab2.run("gantry cluster issue-certificate --role admin --out credentials west");
    lab1.pipe_from(lab2, "tar -c credentials", "tar -x");
    lab1.run(
        "gantry cluster merge -f --groups merge --shutdown-timeout 0 \
         --other-endpoint 192.0.2.2:1811 /root/credentials",
    );
    lab1.wait_for_guest_boot(2);
    lab3.wait_for(STATE_COMMAND, IN_SYNC_PATTERN);
    lab1.run("gantry instance replace-disks -n lab1 web1; gantry instance migrate -f web1");
    lab1.run("gantry cluster verify --live");
}

#[test]
#[ignore = "needs the lab"]
fn listrunner_runs_a_script_with_its_files_and_reports_failures() {
    let machines = boot::<2>(Hardware::Plain);
    let client = Sandbox::with_host_network();
    for machine in &machines {
        let settings = Shell::host().run(&format!("cat {}", machine.ssh_config().display()));
        let host = format!("lab{}", machine.number());
        client.write(&format!("{host}.conf"), &format!("Host {host}\n{}", settings.text()));
    }
    client.write("bin/ssh", "#!/bin/sh\nexec /usr/bin/ssh -F /run/lab/hosts \"$@\"");
    client.write("script", "#!/bin/sh\necho $1 on $(hostname) with $(cat aux)");
    client.run("cat lab?.conf >hosts; chmod +x bin/ssh; echo data >aux");

    let listrunner = "gantry debug listrunner -l . -h lab1,lab2";
    client.run(&format!("{listrunner} -x script -a aux --args word"));
    client.run("cat lab2.log").assert_matches("^word on lab2 with data");
    client.assert_fails(&format!("{listrunner} -c false"), "failed on lab1, lab2");
}
