//! Backs up a Linux guest while it writes, then restores every backup and checks its file system.
//! `BACKUPS` is the number of backups of each kind of guest.

use gantry_lab::{LINUX, Sandbox, number_from_env};

const READ_ROUND: &str = r"head -c 512 */web1/*disk1 | tr -d '\0'";

const LIST_QEMU_FILES: &str =
    r"find /proc/$(cat a/run/kvm/*/pid)/fd -ignore_readdir_race -printf '%l\n'";

fn cluster() -> Sandbox {
    let lab = Sandbox::create();
    lab.init_cluster("-B memory=256 -H kvm:migration_bandwidth=1000,migration_caps=auto-converge");
    lab.add_node("b", "127.0.0.2:1811");
    lab.run("gantry repository add --key-file key main $PWD/repository");
    lab
}

/// The instance `web1`, which runs `tests/lab/guest-init/files`.
struct Writer {
    lab: Sandbox,
    boot_id: String,
}

impl Writer {
    fn boot(hvparams: &str) -> Self {
        let lab = cluster();
        lab.build_linux("files", "virtio_console crc32c_generic");
        lab.run("mkfs.ext4 -q root.raw 256M");
        lab.run(&format!(
            "gantry instance add --no-nics -n a --disk 0:size=256M --disk 1:size=1M \
             --image $PWD/root.raw -H kvm:disk_discard=unmap,{hvparams},{LINUX} web1"
        ));
        let boot_id = lab.wait_for(READ_ROUND, ".").last_capture(r" (\S+)");
        Self { lab, boot_id }
    }

    /// The guest reboots if a write fails.
    #[track_caller]
    fn assert_writes(&self, rounds: u64) {
        let goal = self.lab.run(READ_ROUND).last_number(r"^(\d+)") + rounds;
        let line = self.lab.wait_for(&format!("{READ_ROUND} | awk '$1 >= {goal}'"), ".");
        line.assert_matches(&self.boot_id);
    }

    fn back_up(&self, times: u64) {
        for index in 0..times {
            let full = if index % 3 == 0 { "--full" } else { "" };
            self.lab.run(&format!("gantry backup create {full} web1"));
            self.assert_writes(1);
        }
    }

    /// Starts a full backup, runs `fault` once it writes to the repository, and returns its job.
    fn disturb_backup(&self, fault: &str) -> String {
        let script = format!(
            "rm -f repository/tmp/*; gantry backup create --full --submit --print-jobid web1
             until compgen -G 'repository/tmp/*' >&2; do [ $SECONDS -lt 60 ]; done
             {fault}"
        );
        self.lab.run(&script).last_capture(r"^(\d+)$")
    }

    fn remove_and_check_backups(&self) {
        self.assert_writes(1);
        self.lab.remove_guest();
        let ids = self.lab.run("gantry backup catalog --no-headers -o id web1");
        ids.assert_matches("[0-9]");
        ids.text().split_whitespace().for_each(|id| assert_consistent(&self.lab, id));
        self.lab.run("gantry backup verify");
    }
}

/// Restores a backup and replays the journal, as mounting would. It must then be clean.
fn assert_consistent(lab: &Sandbox, id: &str) {
    lab.run(&format!("gantry backup restore -t file -n a --no-start --backup {id} web1"));
    let image = "local/web1/*disk0";
    lab.run(&format!("e2fsck -p -E journal_only {image}; e2fsck -fn {image}"));
    let last = lab.run(&format!("debugfs -R 'cat last' {image}"));
    let file = last.last_capture(r"(data\d)");
    let checksum = lab.run(&format!("debugfs -R 'cat {file}' {image} | md5sum | cut -c -32"));
    last.assert_matches(checksum.text());
    let rounds = [last, lab.run(READ_ROUND)].map(|disk| disk.last_number(r"^(\d+)"));
    assert!(matches!(rounds[0].checked_sub(rounds[1]), Some(0 | 1)), "the disks have {rounds:?}");
    lab.remove_guest();
}

#[test]
#[ignore = "needs the lab"]
fn backups_without_an_agent_are_consistent_across_a_migration() {
    let writer = Writer::boot("disk_cache=none");
    writer.back_up(number_from_env("BACKUPS", 25));
    writer.lab.run("gantry backup create web1").assert_matches(r"read [1-4]?[0-9]\.[0-9] MiB");
    writer.lab.run("gantry instance migrate -f -n b web1");
    writer.back_up(2);
    writer.remove_and_check_backups();
}

#[test]
#[ignore = "needs the lab"]
fn backups_with_an_agent_uefi_and_a_tpm_are_consistent_and_boot() {
    let writer = Writer::boot("use_guest_agent=true,machine_version=q35,firmware=uefi,tpm=true");
    let lab = &writer.lab;
    writer.back_up(number_from_env("BACKUPS", 25));
    lab.run("gantry backup catalog").assert_matches("frozen");
    lab.run("gantry backup drill web1").assert_matches("has booted");
    writer.remove_and_check_backups();
    lab.run("gantry backup restore -t sharedfile -n b web1");
    lab.wait_for(&format!("{READ_ROUND} | grep -v {}", writer.boot_id), ".");
}

#[test]
#[ignore = "needs the lab"]
fn a_crash_a_cancellation_and_a_full_scratch_space_do_not_harm_the_guest() {
    let writer = Writer::boot("disk_cache=none");
    let lab = &writer.lab;
    let job = writer.disturb_backup("kill -STOP $(cat a.pid)");
    lab.kill_daemon("a");
    lab.run(LIST_QEMU_FILES).assert_matches("scratch");
    writer.assert_writes(1);
    lab.start_daemon("a");
    lab.run(&format!("gantry job watch {job}")).assert_matches("is complete");

    let job = writer.disturb_backup("kill -STOP $(cat a/run/kvm/*/pid)");
    lab.run(&format!("(sleep 2; kill -CONT $(cat a/run/kvm/*/pid)) & gantry job cancel {job}"));
    lab.wait_for(&format!("gantry job list -o status {job}"), "^canceled");
    lab.run(LIST_QEMU_FILES).assert_lacks("scratch");

    // The guest alone cannot fill the scratch space, which only holds the data that it overwrites.
    let in_daemon = "nsenter --mount --target $(cat a.pid)";
    lab.run(&format!("{in_daemon} mount -t tmpfs -o size=64M scratch $PWD/a/image-store"));
    let job = writer.disturb_backup("kill -STOP $(cat a.pid)");
    lab.assert_fails(&format!("{in_daemon} cp /dev/zero $PWD/a/image-store"), "No space");
    writer.assert_writes(20);
    lab.run(&format!("{in_daemon} rm $PWD/a/image-store/zero; kill -CONT $(cat a.pid)"));
    lab.assert_fails(&format!("gantry job watch {job}"), "");
    lab.run(&format!("{in_daemon} umount $PWD/a/image-store"));

    writer.back_up(1);
    writer.remove_and_check_backups();
}

const EMULATED: &str = "LIBGUESTFS_BACKEND_SETTINGS=force_tcg";

/// libguestfs builds its appliance from an installed kernel, which a container lacks.
fn set_up_guestfish(lab: &Sandbox) {
    lab.require_packages("guestfish libguestfs-xfs");
    lab.run(
        r#". "$REPO/tests/lab/environment"
        for path in /boot /lib/modules; do mount --mkdir --bind "$dir/kernel$path" $path; done"#,
    );
}

const INSTALL_OS: &str = r#"run
part-init /dev/sda gpt
part-add /dev/sda p 2048 131071
part-add /dev/sda p 131072 -2048
pvcreate /dev/sda2
vgcreate vg /dev/sda2
lvcreate srv vg 400
mkfs ext4 /dev/sda1
mkfs xfs /dev/vg/srv
mount /dev/sda1 /
mkdir /bin
mkdir /etc
mkdir /srv
write /etc/fstab "/dev/sda1 / ext4 defaults 0 1\n/dev/vg/srv /srv xfs defaults 0 2\n"
mount /dev/vg/srv /srv
write /srv/word "from xfs\n""#;

fn extract(arguments: &str) -> String {
    format!("{EMULATED} gantry backup extract --key-file key {arguments}")
}

#[test]
#[ignore = "needs the lab"]
fn files_are_extracted_from_a_mounted_file_system() {
    let writer = Writer::boot("disk_cache=none");
    let lab = &writer.lab;
    set_up_guestfish(lab);
    writer.back_up(1);
    lab.remove_guest();
    lab.run("gantry backup restore --no-start web1; e2fsck -p -E journal_only */web1/*disk0");

    lab.run(&extract("web1")).assert_matches("/dev/sda: ext4");
    lab.assert_fails(&extract("web1 /"), "file-system");
    let extract = |arguments| extract(&format!("--file-system /dev/sda web1 {arguments}"));
    lab.run(&extract("/")).assert_matches(" data1$");
    lab.run(&extract("/data1 -o data1 --state-dir /nowhere --place $PWD/repository"));
    lab.run("debugfs -R 'cat data1' */web1/*disk0 | cmp - data1");
    lab.run(&extract("/ --tar -o all.tar"));
    lab.run("tar -tf all.tar").assert_matches("./last");
    lab.assert_fails(&extract("/none -o none"), "No such file");
    lab.run("ls -A").assert_lacks(r"^none|^\.tmp");
}

#[test]
#[ignore = "needs the lab"]
fn files_are_extracted_where_the_os_mounts_them_unless_they_are_damaged() {
    let lab = cluster();
    set_up_guestfish(&lab);
    lab.run("gantry instance add --no-nics --no-install --no-start -s 512M web1");
    lab.write("install", INSTALL_OS);
    lab.run(&format!("{EMULATED} guestfish --format=raw -a */web1/*disk0 <install"));
    lab.run("gantry backup create web1");
    lab.run(&extract("-o word web1 /srv/word"));
    lab.run("cat word").assert_is("from xfs");

    lab.run("find repository/blobs -type f -size +2k -exec truncate -s 1k {} +");
    lab.assert_fails(&extract("-o damaged web1 /srv/word"), "is damaged in the repository");
    lab.run("test ! -e damaged");
}
