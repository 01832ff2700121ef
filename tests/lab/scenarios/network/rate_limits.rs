//! A scenario that measures rate limits from inside a Linux guest.

use super::{Guest, kvm_cluster};

// Each command moves 2 MiB, those on disks in 64 requests. At 256 KiB or 8 requests per second,
// that takes more than 7 seconds.
const READ: &str = "dd if=/dev/vda of=/dev/null bs=32k count=64 iflag=direct";
const READ_SECOND_DISK: &str = "dd if=/dev/vdb of=/dev/null bs=32k count=64 iflag=direct";
const WRITE: &str = "dd if=/dev/zero of=/dev/vda bs=32k count=64 oflag=direct";
const RECEIVE: &str = "[ $(nc 192.0.2.1 5000 </dev/null | wc -c) -eq 2097152 ]";
// With the small writes of `nc` itself, this would be slow even without a limit.
const SEND: &str =
    r#"nc 192.0.2.1 5001 -e sh -c "dd if=/dev/zero bs=32k count=64 2>&-; grep -qx 2097152""#;

/// Runs `command`, and returns whether it took at least 6 seconds on the guest's clock.
#[track_caller]
fn is_slow(guest: &Guest<'_>, command: &str) -> bool {
    let timed = format!("began=$(date +%s); {command} && took=$(($(date +%s) - began))");
    assert!(guest.succeeds(&timed), "{command}");
    guest.succeeds("[ $took -ge 6 ]")
}

#[test]
#[ignore = "needs the lab"]
fn limits_change_live_and_follow_the_guest() {
    let [lab1, _lab2] = kvm_cluster();
    lab1.run(
        "setsid busybox nc -ll -p 5000 -e head -c 2097152 /dev/zero </dev/null >/dev/null 2>&1 &
         setsid -f socat TCP-LISTEN:5001,fork 'SYSTEM:head -c 2097152 | wc -c' >/dev/null 2>&1",
    );
    let guest = Guest::start(&lab1, "one", "-t file -n lab1 --limit-disk-read 256K", "192.0.2.71");
    let modify = |options: &str| {
        lab1.run(&format!("gantry instance modify -f {options} one")).assert_lacks("restart");
    };
    assert!(is_slow(&guest, READ), "a limit from the start");
    for command in [WRITE, RECEIVE, SEND] {
        assert!(!is_slow(&guest, command), "without a limit: {command}");
    }

    modify("--limit-disk-write-iops 8 --limit-net-in 256K --limit-net-out 256K");
    for command in [WRITE, RECEIVE, SEND] {
        assert!(is_slow(&guest, command), "after a live change: {command}");
    }

    modify("--disk add:size=4M");
    assert!(guest.succeeds("until [ -b /dev/vdb ]; do sleep 1; done"));
    assert!(is_slow(&guest, READ_SECOND_DISK), "after a hotplug");

    modify("-t drbd -n lab2");
    assert!(is_slow(&guest, READ), "after a live conversion");

    lab1.run("gantry instance migrate -f one");
    for command in [READ, RECEIVE, SEND] {
        assert!(is_slow(&guest, command), "after a migration: {command}");
    }

    modify("--limit-disk-read none --limit-disk-read-iops 8");
    assert!(is_slow(&guest, READ), "limited by requests");
    modify("--limit-disk-write-iops none --limit-disk-write 256K");
    assert!(is_slow(&guest, WRITE), "limited by bytes");

    modify("--limit-disk-read-iops none --limit-net-in none --limit-net-out none");
    for command in [READ, RECEIVE, SEND] {
        assert!(!is_slow(&guest, command), "after the removal: {command}");
    }
}
