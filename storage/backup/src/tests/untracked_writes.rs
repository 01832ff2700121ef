//! Incremental backups of a disk whose changed blocks are incomplete.

use super::*;

const DAY_MICROS: u64 = 24 * 60 * 60 * 1_000_000;

/// Backs up `disk` as if nothing had changed, and returns the warnings.
fn back_up_unchanged(fixture: &Fixture, id: u64, disk: &[u8]) -> Vec<String> {
    let mut backup = fixture.begin(id, Box::new(disk.to_vec()), Some(Vec::new()), false);
    while !matches!(backup.step().expect("stored"), Progress::Done(_)) {}
    backup.take_warnings()
}

#[test]
fn a_change_in_a_sample_is_reported_and_backed_up() {
    for mut disk in [random_bytes(1, 4 * MIB), vec![0; 4 * MIB]] {
        let fixture = Fixture::new();
        fixture.back_up(1, &disk);
        disk[MIB + 1024] ^= 1;
        disk[3 * MIB + 77_777] ^= 1;
        let warnings = back_up_unchanged(&fixture, 2, &disk);
        assert!(warnings[0].contains("other than its guest has changed it near byte 1048576"));
        assert!(fixture.restore(2, disk.len()).expect("restored") == disk);
    }
}

#[test]
fn a_change_that_the_samples_miss_is_backed_up_after_four_weeks() {
    let fixture = Fixture::new();
    let mut disk = random_bytes(1, 4 * MIB);
    fixture.back_up(1, &disk);
    disk[3 * MIB + 77_777] ^= 1;
    let is_complete_after = |days| {
        let id = 1 + days * DAY_MICROS;
        assert!(back_up_unchanged(&fixture, id, &disk).is_empty());
        fixture.restore(id, disk.len()).expect("restored") == disk
    };
    assert_eq!([14, 27, 28].map(is_complete_after), [false, false, true]);
}

#[test]
fn a_base_that_has_lost_a_sampled_blob_is_not_used() {
    let fixture = Fixture::new();
    let disk = random_bytes(1, 4 * MIB);
    fixture.back_up(1, &disk);
    let repository = fixture.open();
    let first = crate::repository::blob_name(&repository.keys.hash_blob(&disk[..MIB]));
    repository.store.remove(&first).expect("removed");
    let warnings = back_up_unchanged(&fixture, 2, &disk);
    assert!(warnings[0].contains("the previous backup cannot be restored"), "{warnings:?}");
    assert!(fixture.restore(2, disk.len()).expect("restored") == disk);
}
