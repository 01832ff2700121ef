//! Tests with a store that misbehaves like a faulty S3 server or proxy.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use gantry_model::config::backups::{BackupId, PruneSelection, Retention};

use super::{Fixture, run};
use crate::repository::BACKUPS_DIR;
use crate::store::Store;
use crate::{BackupError, OpenRepository, PruneOperation};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The listing of the backups with this index is empty.
    EmptyListing(usize),
}

struct FaultyStore {
    inner: Box<dyn Store>,
    fault: Fault,
    n_listings: AtomicUsize,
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
        self.inner.put(name, bytes)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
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

    fn n_workers(&self) -> usize {
        1
    }
}

fn open_with(fixture: &Fixture, fault: Fault) -> OpenRepository {
    let mut repository = fixture.open();
    repository.store =
        Box::new(FaultyStore { inner: repository.store, fault, n_listings: AtomicUsize::new(0) });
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
