//! Asks a Linux guest what it sees of its stored machine, its CDs, its profile and its start order.
//! `docs/effects.md` lists the settings.

use std::collections::BTreeMap;

use gantry_lab::{LINUX, Output, Sandbox, poll};

/// The nodes' local time is that of Tokyo.
const UTC_OFFSET_S: i64 = 9 * 3600;

fn cluster() -> Sandbox {
    let lab = Sandbox::create();
    lab.require_packages("tzdata");
    lab.run("mount --bind /usr/share/zoneinfo/Asia/Tokyo /etc/localtime");
    lab.build_linux("answer", "virtio_net virtio_console ata_piix sr_mod efivarfs qemu_fw_cfg");
    lab.init_cluster("-B memory=256 -H kvm:kvm_flag=disabled");
    lab.run("gantry cluster watcher pause 1h");
    lab
}

fn boot(lab: &Sandbox, options: &str) {
    lab.run(&format!("gantry instance add --no-start -t file -s 8M {options} web1"));
    lab.run(&format!("gantry instance modify -H {LINUX} web1; gantry instance startup web1"));
    lab.wait_for_console("web1", "READY");
}

/// Types `input`, and writes the console to the file `console` until a line matches `end`.
fn type_until(lab: &Sandbox, instance: &str, input: &str, end: &str) {
    lab.write("input", input);
    lab.run(&format!(
        "exec < <(exec timeout 300 gantry instance console {instance} <input)
         sed '/{end}/q' >console; kill $!; grep -a '{end}' console"
    ));
}

/// The console replays earlier output, so each command has a unique prefix.
pub(crate) fn ask(lab: &Sandbox, instance: &str, command: &str) -> Output {
    let id = fastrand::u64(..);
    type_until(lab, instance, &format!("{id} {command}"), &format!(r"^{id}\."));
    lab.run(&format!(r"tr -d '\r' <console | sed -n 's/^{id}=//p'"))
}

/// Returns what the guest sees of its machine, which must be what Gantry lists.
fn read_machine(lab: &Sandbox, instance: &str) -> BTreeMap<String, String> {
    let answer = ask(lab, instance, "machine");
    let pairs = answer.text().lines().filter_map(|line| line.split_once(' '));
    let seen: BTreeMap<String, String> =
        pairs.map(|(key, value)| (key.into(), value.into())).collect();
    let fields = "machine.uuid,machine.generation,disk.serials";
    lab.run(&format!("gantry instance list --no-headers --separator : -o {fields} {instance}"))
        .assert_is(&format!("{}:{}:['{}']", seen["uuid"], seen["generation"], seen["serial"]));
    seen
}

#[track_caller]
fn assert_agent_channel_and_clock(lab: &Sandbox, utc_offset_s: i64) {
    ask(lab, "web1", "cat /sys/class/virtio-ports/*/name").assert_is("org.qemu.guest_agent.0");
    let rtc = ask(lab, "web1", "cat /sys/class/rtc/rtc0/since_epoch");
    lab.run(&format!("echo $(({} - {utc_offset_s} - $(date +%s)))", rtc.text()))
        .assert_matches("^-?[0-9]$");
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_has_the_linux_profile_and_both_cds() {
    let lab = cluster();
    lab.run("for text in one two new; do printf $text >$text.iso; truncate -s 1M $text.iso; done");
    boot(&lab, "--no-install --profile linux --cdrom $PWD/one.iso --cdrom2 $PWD/two.iso");
    assert_agent_channel_and_clock(&lab, 0);

    let used_kib = || lab.run("du -k local/web1/*disk0").last_number(r"^(\d+)");
    ask(&lab, "web1", "dd if=/dev/urandom of=/dev/vda bs=1M count=4 conv=fsync");
    let before = used_kib();
    ask(&lab, "web1", "blkdiscard /dev/vda");
    assert!(used_kib() + 4096 <= before, "the discard has freed no space on the node");

    // The second drive has the lower address.
    let read_cds =
        || ask(&lab, "web1", "for n in 1 0; do head -c 3 /dev/sr$n 2>&-; printf ,; done");
    read_cds().assert_is("one,two,");
    lab.run("gantry instance modify --cdrom eject --cdrom2 $PWD/new.iso web1");
    poll(read_cds, |cds| cds.text() == ",new,").assert_is(",new,");
}

#[test]
#[ignore = "needs the lab"]
fn a_revert_is_the_same_machine_and_a_clone_is_another() {
    let lab = cluster();
    boot(&lab, "--no-install --profile linux");
    let first = read_machine(&lab, "web1");
    let changes = |instance| {
        let mut seen = read_machine(&lab, instance);
        seen.retain(|key, value| first[key] != *value);
        seen.into_keys().collect::<Vec<_>>().join(" ")
    };

    ask(&lab, "web1", "echo old | dd of=/dev/vda conv=sync,fsync");
    lab.run("gantry instance modify --snapshot-schedule '0 0 1 1 *' web1");
    let list = lab.wait_for("gantry instance list-snapshots web1 | grep -v incomplete", "auto-");
    lab.run("gantry instance modify --snapshot-schedule none web1");
    ask(&lab, "web1", "echo new | dd of=/dev/vda conv=sync,fsync");
    lab.run("gantry instance clone web1 copy");
    assert_eq!(changes("web1"), "");

    lab.run("gantry instance shutdown --timeout 0 web1");
    lab.run(&format!(
        "gantry instance revert-snapshot -f web1 {}",
        list.last_capture(r"(auto-\S+)")
    ));
    lab.run("gantry instance modify --start-order 1 --start-delay 20 web1");
    lab.run("gantry instance modify --start-order 2 copy");
    lab.run("gantry instance startup --force-multiple copy web1");
    lab.wait_for_console("web1", "READY old");
    lab.wait_for_console("copy", "READY new");
    // The kernels do not take equally long to start their clocks.
    let boot_time = |instance| ask(&lab, instance, "grep btime /proc/stat").last_number(r"(\d+)");
    assert!(boot_time("copy") >= boot_time("web1") + 12, "the clone has started too early");
    assert_eq!(changes("web1"), "generation");
    assert_eq!(changes("copy"), "generation mac serial uuid");
}

/// Prints a bootable ISO (El Torito) with the tiny guest, which says its argument for GANTRY.
const MAKE_CD: &str = r#"import sys
guest = open("tiny.img", "rb").read().replace(b"GANTRY", sys.argv[1].encode())
record = b"\0CD001\1EL TORITO SPECIFICATION".ljust(0x47, b"\0") + b"\x13"
catalog = b"\1".ljust(0x1e, b"\0") + b"\x55\xaa\x88\0\0\0\0\0\4\0\x14"
for sector in [b""] * 16 + [b"\1CD001\1", record, b"\xffCD001\1", catalog, guest] + [b""] * 43:
    sys.stdout.buffer.write(sector.ljust(2048, b"\0"))"#;

#[test]
#[ignore = "needs the lab"]
fn a_guest_boots_from_its_cd_only_once() {
    let lab = cluster();
    lab.write("cd.py", MAKE_CD);
    lab.run(r#"cp "$REPO/hv/guest/tiny.img" ."#);
    lab.run("python3 cd.py CD-ROM >installer.iso; python3 cd.py RESCUE >rescue.iso");
    lab.run("gantry image add $PWD/installer.iso");
    lab.run("gantry instance add --no-nics -s 1M --cdrom installer web1");
    lab.wait_for_console("web1", "CD-ROM-GUEST UP");

    lab.run("cat tiny.img 1<>shared/web1/*disk0");
    type_until(&lab, "web1", "r", "GANTRY-GUEST UP boot=1");
    let stop = "gantry instance shutdown --timeout 0 web1";
    lab.run(&format!("{stop}; gantry instance startup web1"));
    lab.wait_for_console("web1", "GANTRY-GUEST UP boot=2");

    lab.run(&format!("{stop}; gantry instance modify --cdrom $PWD/rescue.iso web1"));
    lab.run("gantry instance startup --boot-cdrom web1");
    lab.wait_for_console("web1", "RESCUE-GUEST UP");
    lab.run("gantry instance reboot --shutdown-timeout 0 web1");
    lab.wait_for_console("web1", "GANTRY-GUEST UP boot=3");
}

#[track_caller]
fn assert_secure_boot_and_tpm(lab: &Sandbox) {
    ask(lab, "web1", "tail -c 1 $vars/SecureBoot-* | od -An -tu1").assert_is("1");
    ask(lab, "web1", "cat /sys/class/tpm/tpm0/tpm_version_major").assert_is("2");
}

#[test]
#[ignore = "needs the lab"]
fn the_windows_profile_and_its_template_have_what_windows_requires() {
    let lab = cluster();
    boot(&lab, "--no-nics --no-install --profile windows");
    ask(&lab, "web1", "cat /sys/class/dmi/id/product_name").assert_matches("Q35");
    assert_secure_boot_and_tpm(&lab);
    let certificates = [
        ("db", "Windows Production PCA 2011"),
        ("db", "Corporation UEFI CA 2011"),
        ("db", "Windows UEFI CA 2023"),
        ("db", "Microsoft UEFI CA 2023"),
        ("KEK", "Corporation KEK CA 2011"),
        ("KEK", "Corporation KEK 2K CA 2023"),
    ];
    for (variable, name) in certificates {
        ask(&lab, "web1", &format!("strings $vars/{variable}-* | grep CA.20")).assert_matches(name);
    }
    ask(&lab, "web1", "cat /sys/block/vda/queue/discard_max_bytes").assert_matches("^[1-9]");
    assert_agent_channel_and_clock(&lab, UTC_OFFSET_S);

    lab.run("gantry instance shutdown --timeout 0 web1; gantry image capture web1 desktop");
    lab.remove_guest();
    boot(&lab, "--no-nics -o image:desktop -O cloud-init=no");
    assert_secure_boot_and_tpm(&lab);
}

#[test]
#[ignore = "needs the lab"]
fn the_windows_profile_has_two_cd_drives() {
    let lab = cluster();
    // With secure boot, Linux refuses access to the registers.
    boot(&lab, "--no-nics --no-install --profile windows -H kvm:firmware=bios,tpm=false");
    ask(&lab, "web1", "ahci_drives").assert_is("2");
}
