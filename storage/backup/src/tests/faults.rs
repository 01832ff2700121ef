//! Tests with a store that misbehaves like a faulty S3 server or proxy.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use gantry_model::config::CaptureMode;
use gantry_model::config::backups::{BackupId, PruneSelection, Retention};

use super::{Fixture, other_key, run, web1};
use crate::repository::BACKUPS_DIR;
use crate::store::Store;
use crate::{
    BackupError, BackupMetadata, BaseBackup, CreateOperation, OpenRepository, PruneOperation,
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// The listing of the backups with this index is empty.
    EmptyListing(usize),
    /// Changes of objects with this prefix succeed, but only after an unconfirmed attempt.
    Unconfirmed(&'static str),
    /// The process ends during the first change of an object with this prefix.
    Crash(&'static str),
}

struct FaultyStore {
    inner: Box<dyn Store>,
    fault: Fault,
    n_listings: AtomicUsize,
    n_unconfirmed: AtomicU64,
    has_crashed: AtomicBool,
}

impl FaultyStore {
    fn begin_change(&self, name: &str) -> io::Result<()> {
        match self.fault {
            Fault::Unconfirmed(prefix) if name.starts_with(prefix) => {
                self.n_unconfirmed.fetch_add(1, Ordering::SeqCst);
            }
            Fault::Crash(prefix) if name.starts_with(prefix) => {
                self.has_crashed.store(true, Ordering::SeqCst);
            }
            _ => {}
        }
        if self.has_crashed.load(Ordering::SeqCst) {
            return Err(io::Error::other("the process has ended"));
        }
        Ok(())
    }
}

impl Store for FaultyStore {
    fn create(&self) -> io::Result<bool> {
        self.inner.create()
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.inner.get(name)
    }

    fn has(&self, name: &str) -> io::Result<bool> {
        self.inner.has(name)
    }

    fn put(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.begin_change(name)?;
        self.inner.put(name, bytes)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.begin_change(name)?;
        self.inner.remove(name)
    }

    fn list(&self, directory: &str, prefix: &str) -> io::Result<Vec<String>> {
        if directory == BACKUPS_DIR {
            let index = self.n_listings.fetch_add(1, Ordering::SeqCst);
            if self.fault == Fault::EmptyListing(index) {
                return Ok(Vec::new());
            }
        }
        self.inner.list(directory, prefix)
    }

    fn flush(&self, directory: &str) -> io::Result<()> {
        self.inner.flush(directory)
    }

    fn clean(&self) -> io::Result<()> {
        self.inner.clean()
    }

    fn n_unconfirmed(&self) -> Option<u64> {
        Some(self.n_unconfirmed.load(Ordering::SeqCst))
    }

    fn n_workers(&self) -> usize {
        1
    }
}

fn open_with(fixture: &Fixture, fault: Fault) -> OpenRepository {
    let mut repository = fixture.open();
    repository.store = Box::new(FaultyStore {
        inner: repository.store,
        fault,
        n_listings: AtomicUsize::new(0),
        n_unconfirmed: AtomicU64::new(0),
        has_crashed: AtomicBool::new(false),
    });
    repository
}

/// Prunes with a retention that keeps only the latest backup.
fn prune_with(
    fixture: &Fixture,
    fault: Fault,
    selection: &PruneSelection,
) -> Result<String, BackupError> {
    let keep = Retention { last: 1, ..Retention::default() };
    let zone = &fixture.repository.time_zone;
    run(PruneOperation::new(open_with(fixture, fault), selection, keep, zone)?)
}

fn fixture_with_two_backups() -> Fixture {
    let fixture = Fixture::new();
    fixture.back_up(1, b"first");
    fixture.back_up(2, b"second");
    fixture
}

#[test]
fn one_short_listing_does_not_make_a_prune_remove_anything() {
    let fixture = fixture_with_two_backups();
    for selection in [
        PruneSelection::Expired,
        PruneSelection::Backups(vec![BackupId(1)]),
        PruneSelection::Instance("other".parse().expect("a name")),
    ] {
        prune_with(&fixture, Fault::EmptyListing(0), &selection).expect("nothing is selected");
        let pruned = prune_with(&fixture, Fault::EmptyListing(1), &selection);
        assert!(matches!(pruned, Err(BackupError::IncompleteListing(_))), "{pruned:?}");
        assert_eq!(fixture.ids(), [1, 2]);
        fixture.verify().expect("intact");
    }
    fixture.back_up(3, b"the failed prune does not block this");
}

/// Makes backup 3, which has no disks.
fn back_up_with(fixture: &Fixture, fault: Fault) -> Result<String, BackupError> {
    let repository = open_with(fixture, fault);
    let id = BackupId(3);
    let base = BaseBackup::find(&repository, &web1(), id, false)?;
    let capture = CaptureMode::Stopped;
    let metadata = BackupMetadata { uuid: fixture.instance, instance: web1(), id, capture };
    run(CreateOperation::new(repository, base, metadata, Default::default(), Vec::new())?)
}

fn list_pending_markers(fixture: &Fixture) -> Vec<String> {
    fixture.open().store.list("", "pending-").expect("listed")
}

/// Moves the expiry of all pending markers into the past.
fn expire_pending_markers(fixture: &Fixture) {
    let store = fixture.open().store;
    for name in list_pending_markers(fixture) {
        let mut parts: Vec<&str> = name.split('-').collect();
        parts[2] = "1";
        store.put(&parts.join("-"), b"").expect("written");
        store.remove(&name).expect("removed");
    }
}

#[track_caller]
fn assert_unconfirmed<T: std::fmt::Debug>(result: Result<T, BackupError>) {
    assert!(matches!(result, Err(BackupError::Unconfirmed { .. })), "{result:?}");
}

#[test]
fn confirmed_changes_hold_up_nothing() {
    let fixture = fixture_with_two_backups();
    prune_with(&fixture, Fault::None, &PruneSelection::Expired).expect("pruned");
    back_up_with(&fixture, Fault::None).expect("stored");
    assert_eq!(list_pending_markers(&fixture), [""; 0]);
}

#[test]
fn no_backup_begins_while_the_removal_of_a_blob_may_still_arrive() {
    for fault in [Fault::Unconfirmed("blobs/"), Fault::Crash("blobs/")] {
        let fixture = fixture_with_two_backups();
        let pruned = prune_with(&fixture, fault, &PruneSelection::Expired);
        assert_eq!(pruned.is_err(), fault == Fault::Crash("blobs/"));
        prune_with(&fixture, Fault::None, &PruneSelection::Expired).expect("pruned");
        assert_unconfirmed(back_up_with(&fixture, Fault::None));

        expire_pending_markers(&fixture);
        back_up_with(&fixture, Fault::None).expect("stored");
        assert_eq!(list_pending_markers(&fixture), [""; 0]);
    }
}

#[test]
fn no_prune_begins_while_a_header_may_still_arrive() {
    let fixture = fixture_with_two_backups();
    back_up_with(&fixture, Fault::Unconfirmed("backups/")).expect("stored");
    assert_unconfirmed(prune_with(&fixture, Fault::None, &PruneSelection::Expired));
    expire_pending_markers(&fixture);
    prune_with(&fixture, Fault::None, &PruneSelection::Expired).expect("pruned");
}

#[test]
fn no_prune_begins_while_the_end_of_the_previous_one_may_still_arrive() {
    let fixture = fixture_with_two_backups();
    prune_with(&fixture, Fault::Unconfirmed("pruning"), &PruneSelection::Expired).expect("pruned");
    assert_unconfirmed(prune_with(&fixture, Fault::None, &PruneSelection::Expired));
    back_up_with(&fixture, Fault::None).expect("stored");
}

#[test]
fn the_key_is_not_changed_while_an_earlier_keyring_may_still_arrive() {
    for fault in [
        Fault::Unconfirmed("repository"),
        Fault::Unconfirmed("repository-copy"),
        Fault::Crash("repository-copy"),
    ] {
        let mut fixture = Fixture::new();
        let first_key = fixture.repository.key.clone();
        let written = open_with(&fixture, fault).write_keyring(&other_key());
        assert_eq!(written.is_err(), matches!(fault, Fault::Crash(_)));
        fixture.repository.key = other_key();
        assert_unconfirmed(open_with(&fixture, Fault::None).write_keyring(&first_key));
        back_up_with(&fixture, Fault::None).expect("stored");

        expire_pending_markers(&fixture);
        open_with(&fixture, Fault::None).write_keyring(&first_key).expect("written");
        fixture.repository.key = first_key;
        assert_eq!(list_pending_markers(&fixture), [""; 0]);
    }
}
