//! Tests of copies between repositories.

use gantry_model::config::backups::Retention;

use super::{Fixture, MIB, random_bytes, run};
use crate::{BackupError, BackupOperation, CopyOperation};

fn begin_copy(source: &Fixture, target: &Fixture, keep: Retention) -> CopyOperation {
    let zone = target.repository.time_zone.clone();
    CopyOperation::new(source.open(), target.open(), keep, zone).expect("begun")
}

fn copy(source: &Fixture, target: &Fixture) -> Result<String, BackupError> {
    run(begin_copy(source, target, Retention::default()))
}

/// Makes the backups `1..=n`, each of which changes the last of four blobs.
fn back_up_versions(source: &Fixture, n: u64) -> Vec<Vec<u8>> {
    let back_up = |id| {
        let disk = [random_bytes(0, 3 * MIB), random_bytes(id, MIB)].concat();
        source.back_up(id, &disk);
        disk
    };
    (1..=n).map(back_up).collect()
}

#[test]
fn each_copy_restores_to_the_same_bytes() {
    let (source, target) = (Fixture::new(), Fixture::new());
    let versions = back_up_versions(&source, 3);
    copy(&source, &target).expect("copied");
    for (id, disk) in (1..).zip(versions) {
        assert!(target.restore(id, disk.len()).expect("restored") == disk, "backup {id}");
    }
    target.verify().expect("intact");
}

#[test]
fn a_later_copy_reads_only_new_blobs() {
    let (source, target) = (Fixture::new(), Fixture::new());
    let first = back_up_versions(&source, 1).remove(0);
    copy(&source, &target).expect("copied");
    let disk = [&first[..3 * MIB], &random_bytes(9, MIB)].concat();
    source.back_up(2, &disk);
    let open = source.open();
    let shared = crate::repository::blob_name(&open.keys.hash_blob(&first[..MIB]));
    assert!(open.store.has(&shared).expect("asked"));
    open.store.remove(&shared).expect("removed");

    let summary = copy(&source, &target).expect("copied");
    assert_eq!(summary, "Copied 1 backup(s), sent 1.0 MiB");
    assert!(target.restore(2, disk.len()).expect("restored") == disk);
}

#[test]
fn what_the_target_would_prune_is_not_copied() {
    let (source, target) = (Fixture::new(), Fixture::new());
    back_up_versions(&source, 3);
    run(begin_copy(&source, &target, Retention { last: 1, ..Retention::default() }))
        .expect("copied");
    assert_eq!(target.ids(), [3]);
}

#[test]
fn a_damaged_backup_is_reported_and_holds_up_no_other() {
    let (source, target) = (Fixture::new(), Fixture::new());
    back_up_versions(&source, 3);
    source.damage_header(3);
    let error = copy(&source, &target).expect_err("one is damaged");
    assert!(error.to_string().contains("backup 0000000000003"), "{error}");
    assert_eq!(target.ids(), [1, 2]);
}

#[test]
fn an_interrupted_copy_leaves_only_complete_backups() {
    let source = Fixture::new();
    back_up_versions(&source, 2);
    for n_steps in 1..8 {
        let target = Fixture::new();
        let mut operation = begin_copy(&source, &target, Retention::default());
        for _ in 0..n_steps {
            operation.step().expect("a step");
        }
        target.verify().expect("intact");
        copy(&source, &target).expect("continued");
        assert_eq!(target.ids(), [1, 2]);
    }
}

#[test]
fn a_prune_of_the_target_during_a_copy_fails_the_copy() {
    let (source, target) = (Fixture::new(), Fixture::new());
    back_up_versions(&source, 1);
    let mut operation = begin_copy(&source, &target, Retention::default());
    while target.blobs().is_empty() {
        operation.step().expect("a step");
    }
    target.prune_all_but_last().expect("pruned");
    run(operation).expect_err("its blobs are gone");
    assert!(target.ids().is_empty());
}

#[test]
fn a_copy_repairs_what_the_target_has_lost() {
    let (source, target) = (Fixture::new(), Fixture::new());
    let disk = back_up_versions(&source, 1).remove(0);
    copy(&source, &target).expect("copied");
    let open = target.open();
    let blob = crate::repository::blob_name(&open.keys.hash_blob(&disk[..MIB]));
    open.store.put(&blob, b"damage").expect("written");
    target.verify().expect_err("damaged");

    copy(&source, &target).expect("copied");
    target.verify().expect("intact");
}

#[test]
fn a_later_protection_reaches_the_copy() {
    let (source, target) = (Fixture::new(), Fixture::new());
    back_up_versions(&source, 2);
    copy(&source, &target).expect("copied");
    let first = source.open().list_entries(None).expect("listed").remove(0);
    source.open().write(&first.protection_marker(), &()).expect("written");
    copy(&source, &target).expect("copied");
    target.prune_all_but_last().expect("pruned");
    assert_eq!(target.ids(), [1, 2]);
}
