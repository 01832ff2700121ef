//! Scenarios for disks on thin volumes; see `docs/storage.md` and `docs/backups.md`.

use gantry_lab::{Hardware, Machine, boot, form_cluster};

use crate::lvm::cluster;

const CREATE_POOL: &str = "lvcreate -q -T -L 32M xenvg/thin";

/// The device path of the only disk, as a shell expression that can be embedded in a word.
const DISK: &str = "$(echo /dev/xenvg/*.disk0)";

#[test]
#[ignore = "needs the lab"]
fn a_full_pool_pauses_the_guest_until_it_grows() {
    let lab = cluster();
    let add = "gantry instance add -n lab1 --no-nics";
    lab.assert_fails(
        &format!("{add} -t thin -s 12M --no-install web1"),
        "lvcreate -T -L SIZE xenvg/thin",
    );
    lab.run(CREATE_POOL);
    lab.assert_fails(
        &format!("{add} -t plain --disk 0:adopt=thin web2"),
        "is a pool for other volumes",
    );
    lab.add_guest("-t thin -s 12M --no-start");
    lab.run("gantry node volumes").assert_matches(r"xenvg/thin +xenvg +.*\.disk0 +12M +web1");

    // Because of the snapshot, the guest's first write needs a new block.
    lab.run(&format!("lvcreate -q -s -n kept {DISK}; lvcreate -q -T xenvg/thin -V 64M -n other"));
    lab.assert_fails("dd if=/dev/urandom of=/dev/xenvg/other bs=1M oflag=direct", "No space left");
    lab.wait_for("gantry instance info web1", "100% full.*lvextend");
    lab.run("gantry instance startup web1");
    lab.wait_for("gantry instance info web1", "it is paused");

    lab.run("lvextend -q -L 64M xenvg/thin; gantry instance startup web1");
    lab.wait_for_guest_boot(1);
}

#[test]
#[ignore = "needs the lab"]
fn a_revert_keeps_the_size_and_the_tag_of_the_volume() {
    let lab = cluster();
    lab.run(CREATE_POOL);
    lab.add_guest("-t thin -s 12M");
    lab.wait_for_guest_boot(1);
    lab.run("gantry instance snapshot web1 first; gantry instance reboot -t soft web1");
    lab.wait_for_guest_boot(2);
    lab.run("gantry instance grow-disk web1 0 4M; gantry instance shutdown --timeout 0 web1");

    lab.run("gantry instance revert-snapshot -f web1 first");
    lab.run(&format!("od -An -tu4 -j 512 -N 4 {DISK}")).assert_is("1");
    lab.run("lvs --units m -o lv_size,lv_tags xenvg").assert_matches(r"16.00m +originstname\+web1");
    lab.remove_guest();
    lab.run("lvs --noheadings -o name xenvg").assert_is("thin");
}

#[test]
#[ignore = "needs the lab"]
fn snapshots_survive_moves_and_conversions_and_keep_sharing_their_blocks() {
    let machines: [Machine; 2] = boot(Hardware::Plain);
    for machine in &machines {
        machine.create_volume_group();
        machine.run("lvcreate -q -T -L 64M xenvg/thin");
    }
    form_cluster(&machines, "--enabled-disk-templates thin,file");
    let [lab1, lab2] = &machines;
    lab1.add_guest("-t thin -s 8M -n lab1 --no-start");
    let checksum =
        |lab: &Machine| lab.run(&format!("head -c 8M {DISK} | md5sum")).text().to_owned();
    let write = format!("dd if=/dev/urandom of={DISK} oflag=direct");
    let changes = [
        format!("{write} bs=1M seek=1 count=6"),
        format!("{write} bs=64k seek=20 count=1"),
        format!("gantry instance grow-disk web1 0 4M; blkdiscard -f -o 2M -l 64K {DISK}"),
    ];
    let checksums = changes.map(|change| {
        lab1.run(&format!("{change}; gantry instance snapshot web1"));
        checksum(lab1)
    });

    lab1.run("gantry instance move -f -n lab2 web1");
    let used_percent =
        lab2.run("lvs --noheadings -o data_percent xenvg/thin").last_number(r"(\d+)\.");
    assert!(used_percent < 15, "6 MiB of data take {used_percent} % of 64 MiB");
    lab1.run("gantry instance startup web1; gantry instance modify -f -t file web1");
    lab1.run("gantry instance modify -f -t thin web1; gantry instance move -f --live -n lab1 web1");
    lab1.run("gantry instance shutdown --timeout 0 web1");

    for (number, expected) in (1..).zip(checksums) {
        lab1.run(&format!("gantry instance revert-snapshot -f web1 snap{number}"));
        lab1.run("gantry instance activate-disks web1");
        assert_eq!(checksum(lab1), expected, "snap{number}");
    }
    lab2.run("lvs --noheadings -o name xenvg").assert_is("thin");
}

#[test]
#[ignore = "needs the lab"]
fn a_backup_reads_only_what_was_written_or_discarded() {
    let lab = cluster();
    lab.run(CREATE_POOL);
    lab.run("gantry repository add --key-file /srv/key main /srv/backups");
    lab.add_guest("-t thin -s 8M --no-start");
    lab.run(&format!("dd if=/dev/urandom of={DISK} bs=1M count=4 oflag=direct"));
    lab.run("gantry backup create web1");
    lab.run(&format!("blkdiscard -f -o 1M -l 64K {DISK}"));
    lab.run(&format!("dd if=/dev/urandom of={DISK} bs=64k seek=63 count=2 oflag=direct"));
    let checksum = lab.run(&format!("md5sum <{DISK}"));

    lab.run("gantry backup create web1").assert_matches("read 0.2 MiB of 8");
    lab.run(&format!("blkdiscard -f {DISK}; gantry backup restore-disks -f web1"));
    lab.run(&format!("md5sum <{DISK}")).assert_is(checksum.text());
    lab.remove_guest();
    lab.run("lvs --noheadings -o name xenvg").assert_is("thin");
}

#[test]
#[ignore = "needs the lab"]
fn a_running_guest_without_bitmaps_is_backed_up_from_a_snapshot() {
    let lab = cluster();
    lab.run(CREATE_POOL);
    lab.run("gantry repository add --key-file /srv/key main /srv/backups");
    lab.run("gantry cluster modify --enabled-hypervisors kvm,fake");
    lab.add_guest("-H fake -t thin -s 8M");
    lab.run("gantry backup create web1");
    lab.run(&format!("dd if=/dev/urandom of={DISK} bs=64k seek=9 count=1 oflag=direct"));

    lab.run("gantry backup create web1").assert_matches("read 0.1 MiB of 8");
    lab.run("lvs --noheadings -o lv_attr -S 'lv_name=~backup'").assert_is("Vri---tz-k");
    lab.remove_guest();
    lab.run("lvs --noheadings -o name xenvg").assert_is("thin");
}
