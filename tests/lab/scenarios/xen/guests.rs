//! Guests on one node.

use gantry_lab::{Hardware, Machine};

use super::{
    ADD_HVM, ADD_LINUX, ADD_WITH_OWN_KERNEL, CREATE_CPU_POOL, PING, STATUS, cluster,
    create_disk_with_kernel, install_vif_script, wait_for_new_line, wait_until_clean,
};

const START_OPEN_VSWITCH: &str = "\
/usr/share/openvswitch/scripts/ovs-ctl --no-record-hostname start --system-id=random
ovs-vsctl add-br ovs0 -- set port ovs0 tag=7
ip address add 192.0.2.76/31 dev ovs0
ip link set ovs0 up";

const SHOW_QEMU: &str = "pgrep -af '^/[^ ]*xen-qemu-system'";

/// Makes the Linux guest run a command once. On a busy host, the console takes long to open.
fn type_line(lab: &Machine, command: &str) {
    let started = lab.run(&format!(
        ": >/tmp/screen
         echo \"echo typed=$$; sleep 1; {command}\" >/tmp/keys
         gantry instance console web1 </tmp/keys >>/tmp/screen 2>&1 &
         echo mark=$$ pid=$!"
    ));
    lab.wait_for("cat /tmp/screen", &format!("^typed={}", started.last_number(r"mark=(\d+)")));
    lab.run(&format!("kill {} || true", started.last_number(r"pid=(\d+)")));
}

#[test]
#[ignore = "needs the lab"]
fn a_pvh_guest_is_measured_resized_and_shut_down() {
    let [lab] = cluster(Hardware::XenForPvh);
    lab.run("gantry node list --no-headers --units m -o mtotal,mnode").assert_matches("1279 +700$");
    lab.run(&format!(
        "{ADD_LINUX} -t plain -B minmem=96,maxmem=128 \
         -H xen-pvm:guest_type=pvh,cpu_weight=300,cpu_cap=90,cpu_mask=1,root_path=/dev/xvdz"
    ));
    lab.run("gantry instance startup web1");
    wait_for_new_line(&lab, "boot=1 .*root=/dev/xvdz.*quiet");
    lab.run("xl sched-credit -d web1").assert_matches("^web1 +[0-9]+ +300 +90");
    lab.run("xl vcpu-list web1").assert_matches(" 1 / all$");
    lab.wait_for(PING, "");

    lab.wait_for_guest_metrics(&[
        "cpu_seconds_total",
        "memory_used_bytes",
        "disk_written_bytes_total",
        "network_sent_bytes_total",
    ]);
    lab.wait_for("gantry gateway collect xen-cpu-avg-load", r#""web1":[0-9]"#);
    lab.run("gantry gateway collect inst-status-xen")
        .assert_matches(r#""actualState":"running".*"name":"web1""#);

    lab.run("gantry instance modify -f -m 112 web1");
    lab.run("xl list web1").assert_matches("^web1 +[0-9]+ +11[12] ");
    lab.run("gantry instance grow-disk web1 0 4M");
    type_line(&lab, "head -c 1 /dev/xvda");
    wait_for_new_line(&lab, "sectors=16384");

    lab.kill_daemon();
    lab.start_daemon();
    wait_for_new_line(&lab, "boot=1 ");
    type_line(&lab, "reboot -f");
    wait_for_new_line(&lab, "boot=2 ");
    lab.run("gantry instance shutdown web1");
    lab.assert_fails("gantry instance console web1", "POWERDOWN");
    wait_until_clean(&lab);
}

#[test]
#[ignore = "needs the lab"]
fn a_pv_guest_starts_paused_in_its_pool_and_on_open_vswitch() {
    let [lab] = cluster(Hardware::Xen);
    lab.run(START_OPEN_VSWITCH);
    lab.run(CREATE_CPU_POOL);
    lab.run(&format!(
        "{ADD_LINUX} -B memory=128 --net 0:mode=openvswitch,link=ovs0,vlan=.7 \
         -H xen-pvm:cpu_pool=second,reboot_behavior=exit,blockdev_prefix=xvd"
    ));
    lab.run("gantry cluster watcher pause 1h");
    lab.assert_fails("gantry instance startup -H cpu_pool=third web1", r#"cpu_pool "third""#);
    lab.run("gantry instance startup --paused web1");
    lab.run("xl list -c web1").assert_matches("^web1 .*--p---.* second$");
    lab.run("gantry instance startup web1");
    wait_for_new_line(&lab, "boot=1 ");
    lab.wait_for(&format!("{PING} -I ovs0"), "");

    type_line(&lab, "reboot -f");
    lab.wait_for(STATUS, "ERROR_down");
    lab.remove_guest();
    lab.run("ovs-vsctl list-ports ovs0").assert_is("");
    wait_until_clean(&lab);
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_boots_its_own_kernel_with_pvgrub_and_pygrub() {
    let [lab] = cluster(Hardware::Xen);
    create_disk_with_kernel(&lab);
    lab.run(&format!(
        "{ADD_WITH_OWN_KERNEL} -B memory=256 -H xen-pvm:no_initrd_path,no_root_path,no_kernel_args,\
         kernel_path=/usr/lib/grub-xen/grub-x86_64-xen.bin"
    ));
    wait_for_new_line(&lab, "boot=1 .*own-kernel");

    install_vif_script(&lab);
    lab.run(
        "gantry instance modify web1 -H use_bootloader,bootloader_args=--args=more,\
         bootloader_path=/usr/lib/xen/bin/pygrub,vif_script=/etc/xen/scripts/mine",
    );
    lab.run("gantry instance reboot web1");
    wait_for_new_line(&lab, "boot=2 .*own-kernel.*more");
    lab.run("cat /tmp/vif").assert_matches("^online vif[0-9.]+ web1 bridged");
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_whose_record_is_lost_does_not_count_as_down() {
    let [lab] = cluster(Hardware::Xen);
    lab.run(&format!("{ADD_LINUX} -B memory=128; gantry instance startup --paused web1"));
    lab.kill_daemon();
    lab.run("rm /var/lib/gantry/run/xen-pvm/*/record");
    lab.start_daemon();
    lab.assert_fails("gantry instance shutdown web1", "no record of its start");
    lab.run("xl destroy web1");
    lab.remove_guest();
}

#[test]
#[ignore = "needs the lab"]
fn an_hvm_guest_boots_with_other_devices_and_obeys_its_power_button() {
    let [lab] = cluster(Hardware::XenForHvm);
    lab.run(&format!(
        "{ADD_HVM} -t plain \
         -H xen-hvm:nic_type=e1000,soundhw=ac97,boot_order=c,use_localtime,viridian,no_pae"
    ));
    lab.wait_for_console("web1", "TICK");
    lab.run(SHOW_QEMU).assert_matches("ac97.*e1000");
    lab.run("ls /sys/class/net/xen-br0/brif").assert_matches(r"vif\d+\.0-emu");
    let display = "$(find /var/lib/gantry /run -type s -name display)";
    lab.wait_for(&format!("socat -T 3 -u UNIX:{display} -"), "^RFB");
    lab.run("gantry instance shutdown web1").assert_lacks("killed");

    lab.assert_fails(
        "gantry instance startup -H device_model=/bin/sh web1",
        "device_model.*-programs",
    );
    lab.run(
        "gantry instance modify web1 -H cdrom_image_path=/srv/tiny.img,disk_type=ioemu,\
         kernel_path=/usr/lib/xen/boot/hvmloader,vnc_bind_address=127.0.0.1,\
         device_model=/usr/libexec/xen-qemu-system-i386",
    );
    lab.run("gantry instance startup web1");
    lab.run(SHOW_QEMU).assert_matches("machine pc.*tiny.img");
    lab.wait_for_guest_boot(2);
    let port = lab.guest_field("network_port");
    lab.wait_for(&format!("socat -T 3 -u TCP:127.0.0.1:{port} -"), "^RFB");
    lab.remove_guest();
    wait_until_clean(&lab);
}
