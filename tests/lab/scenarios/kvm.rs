//! The features of KVM that only a real guest OS can show, on the QEMU of Debian 13, or of the
//! release that `GANTRY_LAB_QEMU` names.
//!
//! covers: S70 S71 H141 H160 H161 H165

mod firmware;
mod guest;
mod postcopy;

use gantry_lab::Sandbox;

pub(crate) use self::guest::Guest;

const READ_CMDLINE: &str = r"tr '\0' ' ' </proc/$(cat a/run/kvm/*/pid)/cmdline";

fn two_nodes() -> Sandbox {
    let lab = Sandbox::create();
    lab.use_qemu_of(std::env::var("GANTRY_LAB_QEMU").as_deref().unwrap_or("trixie"));
    lab.init_cluster(
        "-B minmem=256,maxmem=384 \
         -H kvm:kvm_flag=disabled,migration_bandwidth=1000,migration_caps=auto-converge:xbzrle",
    );
    lab.add_node("b", "127.0.0.2:1811");
    lab
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_on_q35_gains_and_loses_hardware() {
    let lab = two_nodes();
    let hvparams = "machine_version=q35,max_vcpus=4,max_memory=1024,numa_nodes=0:0,use_guest_agent";
    let guest = Guest::boot(&lab, hvparams, "-n a");
    lab.run("readlink /proc/$(cat a/run/kvm/*/pid)/fd/*").assert_lacks("^/etc$");
    guest.wait_for("nodes=0-1");
    lab.wait_for("gantry instance info web1", "Addresses in the guest: 192.0.2.77$");

    let reserved_by_kernel = 384 - guest.number("mem");
    let wait_for_size = |mib: i64, vcpus: u32| {
        guest.wait_for(&format!("mem={} ", mib - reserved_by_kernel));
        let list = "gantry instance list --units m -o oper_ram,oper_vcpus --separator ,";
        lab.wait_for(list, &format!("^{mib},{vcpus}$"));
    };
    guest.modify("-m 300");
    wait_for_size(300, 1);
    lab.assert_fails("gantry instance modify -m 200 web1", r"256 MiB \(minmem\) and 384 MiB");
    guest.modify("-B maxmem=512");
    wait_for_size(428, 1);

    guest.modify("--disk add:size=4M");
    guest.modify("--net add");
    guest.wait_for("/dev/vdb eth0 eth1");
    guest.modify("--disk 1:remove --net 1:remove");
    guest.wait_for("/dev/vda eth0 lo");
    lab.assert_fails("gantry instance migrate -f -n b web1", "use --non-live");
    guest.migrate("b", "--non-live");
    wait_for_size(428, 1);

    guest.modify("-B vcpus=5").assert_matches("room for 4");
    guest.modify("-B vcpus=3");
    guest.wait_for("cpus=0-2");
    guest.modify("-m 512");
    wait_for_size(512, 3);
    guest.modify("-m 500");
    guest.modify("-B minmem=512").assert_matches("less than minmem");
    guest.modify("-m 512 -B minmem=256");
    guest.modify("-B vcpus=2").assert_matches("be/vcpus.*(start|reboot)|(start|reboot).*be/vcpus");
    guest.modify("-B vcpus=3");

    // After a long pause, the agent must set the guest's clock.
    lab.run("gantry cluster modify -H kvm:migration_bandwidth=12");
    guest.migrate("a", "--non-live");
    guest.wait_for("cpus=0-2");
    lab.wait_for(r"echo $(($(date +%s) - $(grep -aoP 'time=\K\d+' */web1/*disk0)))", "^-?[0-3]$");
}

#[test]
#[ignore = "needs the lab"]
fn the_used_memory_is_what_the_guest_sees_also_after_a_migration() {
    let lab = two_nodes();
    let guest = Guest::boot(&lab, "machine_version=q35", "-n a");
    lab.run(
        "mkdir gateway; echo lab secret read >gateway/users
         setsid -f gantry gateway run --directory gateway --listen 127.0.0.1:5080 --no-tls \
           >gateway.log 2>&1",
    );
    let wait_for_same_figure = |node: &str| {
        let script = format!(
            "busybox wget -qO- http://lab:secret@127.0.0.1:5080/metrics | awk \
             '/^gantry_guest_memory_used_bytes.*node=\"{node}/ {{ print int($2 / 2^20) - {} }}'",
            guest.number("used")
        );
        lab.wait_for(&script, "^-?[0-4]$");
    };
    wait_for_same_figure("a");
    guest.migrate("b", "");
    wait_for_same_figure("b");
}

fn write_iso(lab: &Sandbox, text: &str) {
    lab.run(&format!("printf {text} >{text}.iso; truncate -s 1M {text}.iso"));
    lab.run(&format!("printf CD001 | dd of={text}.iso bs=1 seek=32769 conv=notrunc"));
}

#[test]
#[ignore = "needs the lab"]
fn the_devices_of_the_linux_profile_work_across_migrations() {
    let lab = two_nodes();
    let hvparams = "cdrom_disk_type=scsi-cd,scsi_controller_type=virtio-scsi-pci";
    let guest = Guest::boot(&lab, hvparams, "-n a --profile linux --cdrom eject --no-nics");
    guest.wait_for("cd=, discard=[1-9].* rng=virtio");
    lab.run(READ_CMDLINE).assert_matches("iothread=io0");

    write_iso(&lab, "one");
    lab.run("gantry image add $PWD/one.iso");
    guest.modify("--cdrom one");
    guest.wait_for("cd=one,");
    lab.run("gantry instance info web1").assert_matches("CD drive: image:one");
    lab.assert_fails("gantry image remove -f one", "CD drive of instance web1");
    guest.migrate("b", "");
    guest.wait_for("cd=one,");
    guest.modify("--cdrom eject");
    guest.wait_for("cd=,");
    lab.run("gantry image remove -f one");
    guest.migrate("a", "");

    guest.modify("--disk add:size=4M");
    guest.wait_for("/dev/vdb");
    guest.modify("-t file");
    guest.assert_runs_on("a");

    // This CD makes the guest start its watchdog and never feed it.
    write_iso(&lab, "dog");
    guest.modify("--cdrom $PWD/dog.iso");
    guest.wait_for_reboot();
}

#[test]
#[ignore = "needs the lab"]
fn parameters_are_compared_with_the_node_and_the_running_guest() {
    let lab = two_nodes();
    lab.run("gantry instance add --no-install -s 1M -H kvm:vnc_bind_address=127.0.0.1 web1");
    lab.run("gantry instance startup web1");
    let modify = "gantry instance modify web1 -H";
    lab.run(&format!("{modify} vnc_bind_address=default"));
    lab.run("gantry instance console -g web1").assert_matches("vnc://127.0.0.1");
    lab.assert_fails(&format!("{modify} vnc_bind_address=192.0.2.9"), "address of this node");
    lab.assert_fails(&format!("{modify} cpu_mask=999"), "cpu_mask.*processor of this machine");
}
