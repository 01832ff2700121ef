//! A guest that runs while its disks are being restored.

use gantry_lab::Sandbox;

use super::{assert_nothing_is_left, cluster, write_image};

/// Prints a checksum of the first disk, and overwrites a part of it. It never reads other disks.
const WRITER: &str = "sum() { dd if=/dev/vda bs=1M skip=1 iflag=direct 2>&- | md5sum; }
echo first $(sum)
dd if=/dev/urandom of=/dev/vda bs=4k seek=1000 count=300 conv=fsync
dd if=/dev/zero of=/dev/vda bs=4k seek=1500 count=300 conv=fsync
while :; do n=$((n + 1)); echo round $n $(sum); sleep 0.5; done";

/// A lease stalls the readers of its file for up to 45 seconds.
const HOLD_LEASES: &str = "import fcntl, os, signal, sys
signal.signal(signal.SIGIO, signal.SIG_IGN)
for path in sys.argv[1:]:
    fcntl.fcntl(os.open(path, os.O_RDONLY), fcntl.F_SETLEASE, fcntl.F_WRLCK)
print(os.getpid(), flush=True)
signal.pause()";

const RELEASE_LEASES: &str = "kill $(cat leases.pid)";

fn checksum(lab: &Sandbox, file: &str) -> String {
    lab.run(&format!("tail -c +1048577 {file} | md5sum | cut -c -32")).text().to_owned()
}

/// Returns the job of a restore whose guest has written, but whose other disks cannot be read.
fn start_stalled_restore(lab: &Sandbox) -> String {
    write_image(lab, "writer", WRITER);
    lab.run(
        "head -c 7M /dev/urandom >>writer
         gantry instance add --no-nics --no-start --disk 0:size=8M --disk={1,2,3,4}:size=64M \
           --image http://127.0.0.1/writer db
         for disk in shared/db/*disk[1-4]; do
           dd if=/dev/urandom of=$disk bs=1k seek=32768 count=300 conv=notrunc
         done",
    );
    lab.run("gantry repository add --key-file key main $PWD/repository; gantry backup create db");
    lab.write("leases.py", HOLD_LEASES);
    lab.run("python3 leases.py $(find repository/blobs -size +250k -size -350k) >leases.pid &");
    lab.wait_for("cat leases.pid", "[0-9]");

    let job = lab.submit("gantry backup restore --live -t sharedfile -n a --from db web1");
    let console = lab.wait_for_console("web1", "^round 2");
    console.assert_matches(&format!("first {}", checksum(lab, "writer")));
    lab.run(&format!("gantry job list -o status {job}")).assert_matches("running");
    job
}

#[track_caller]
fn assert_guest_reads(lab: &Sandbox, checksum: &str) {
    let round = lab.wait_for_console("web1", r"^round \d+ ").last_number(r"^round (\d+) ");
    lab.wait_for_console("web1", &format!("^round {} {checksum}", round + 2));
}

#[test]
#[ignore = "needs the lab"]
fn the_guest_keeps_its_writes_through_a_restart_of_the_daemon() {
    let lab = cluster();
    let job = start_stalled_restore(&lab);
    let written = lab.wait_for_console("web1", "^round 2").last_capture(r"^round 1 (\w+)");
    lab.kill_daemon("a");
    lab.start_daemon("a");
    assert_guest_reads(&lab, &written);

    lab.run(&format!("{RELEASE_LEASES}; gantry job watch {job}"));
    assert_guest_reads(&lab, &written);
    assert_eq!(checksum(&lab, "shared/web1/*disk0"), written);
    lab.run("cmp shared/{db,web1}/*disk4");
    lab.run("ls -l /proc/$(cat a/run/kvm/*/pid)/fd").assert_lacks("scratch");
}

#[test]
#[ignore = "needs the lab"]
fn a_canceled_restore_leaves_nothing() {
    let lab = cluster();
    let job = start_stalled_restore(&lab);
    // The job cannot end before its read has returned.
    lab.assert_fails(&format!("gantry job cancel {job}"), "status running");
    lab.run(RELEASE_LEASES);
    lab.wait_for(&format!("gantry job list -o status {job}"), "^canceled");
    assert_nothing_is_left(&lab);
}
