//! Tests that back up in-memory disks to a directory.
//!
//! With `GANTRY_TEST_S3=LOCATION,ACCESS_KEY,SECRET_KEY` they use that bucket instead.
//! `tests/lab/scripts/s3` runs them this way against Ceph's gateway.

use std::io::{self, Read, Write};
use std::ops::Range;

use gantry_model::config::Capture;
use gantry_model::config::backups::{
    ACCESS_KEY, BackupId, KEY, Repository, Retention, SECRET_KEY, Victims,
};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::names::InstanceName;
use gantry_model::params::{PrivateParams, SecretParams};
use uuid::Uuid;

use super::*;
use crate::store::blob_directories;

const MIB: usize = 1 << 20;
const DISK: DiskUuid = DiskUuid(Uuid::from_u128(7));

struct Bench(Repository, tempfile::TempDir, InstanceUuid);

/// The content of a disk and the ranges that have changed.
struct Changed(Vec<u8>, Vec<Range<u64>>);

impl Source for Changed {
    fn length(&mut self) -> io::Result<u64> {
        self.0.length()
    }

    fn next_part(&mut self, from: u64) -> io::Result<Option<Range<u64>>> {
        Ok(self.1.iter().filter(|it| it.end > from).min_by_key(|it| it.start).cloned())
    }

    fn read(&mut self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        Source::read(&mut self.0, offset, bytes)
    }
}

fn web1() -> InstanceName {
    "web1".parse().expect("a name")
}

fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(seed).fill(&mut bytes);
    bytes
}

fn run(mut work: impl Work) -> Result<String, BackupError> {
    loop {
        if let Progress::Done(summary) = work.step().inspect_err(|_| drop(work.abandon()))? {
            return Ok(summary);
        }
    }
}

impl Bench {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("made");
        let s3 = std::env::var("GANTRY_TEST_S3").unwrap_or_default();
        let (place, keys) = match s3.split(',').collect::<Vec<_>>()[..] {
            [place, access, secret] => (format!("{place}/{}", Uuid::new_v4()), [access, secret]),
            _ => (dir.path().display().to_string(), ["", ""]),
        };
        let key = "5e".repeat(32);
        let secrets = [(KEY, &*key), (ACCESS_KEY, keys[0]), (SECRET_KEY, keys[1])];
        let secrets =
            secrets.map(|(name, value)| (name.into(), value.into())).into_iter().collect();
        let repository = Repository::new("main".parse().expect("a name"), place, secrets);
        assert!(Archive::create(&repository).expect("created"));
        Self(repository, dir, InstanceUuid(Uuid::nil()))
    }

    fn open(&self) -> Archive {
        Archive::open(&self.0).expect("opens")
    }

    fn begin(&self, id: u64, disk: Box<dyn Source>, [is_incremental, full]: [bool; 2]) -> Create {
        let base = Base::of(&self.open(), (&web1(), BackupId(id)), full).expect("read");
        let disks = vec![DiskSource { uuid: DISK, source: disk, is_incremental }];
        let name = (self.2, web1(), BackupId(id), Capture::Stopped);
        Create::new(self.open(), base, name, Default::default(), disks).expect("begun")
    }

    fn back_up(&self, id: u64, disk: &[u8]) {
        run(self.begin(id, Box::new(disk.to_vec()), [false; 2])).expect("stored");
    }

    fn restore(&self, id: u64, length: usize) -> Result<Vec<u8>, BackupError> {
        let path = self.1.path().join("target");
        std::fs::File::create(&path)
            .and_then(|mut it| it.write_all(&vec![9; length]))
            .expect("made");
        let target = std::fs::File::options().write(true).open(&path).expect("opens");
        run(Restore::new(self.open(), (&web1(), BackupId(id), &DISK.to_string()), target, false)?)?;
        let mut content = Vec::new();
        std::fs::File::open(&path).and_then(|mut it| it.read_to_end(&mut content)).expect("read");
        Ok(content)
    }

    fn verify(&self) -> Result<String, BackupError> {
        run(Verify::new(self.open(), None, None, Vec::new())?)
    }

    fn keep_last(&self) -> Result<String, BackupError> {
        let keep = Retention { last: 1, ..Retention::default() };
        run(Prune::new(self.open(), &Victims::Expired, keep)?)
    }

    fn ids(&self) -> Vec<u64> {
        self.open().entries(None).expect("listed").iter().map(|it| it.id.0).collect()
    }

    fn damage_header(&self, id: u64) {
        let name = self.open().entry(self.2, &web1(), BackupId(id)).name();
        self.open().store.put(&name, b"damage").expect("written");
    }

    fn forget(&self, ids: &[u64]) -> Result<String, BackupError> {
        let victims = Victims::Backups(ids.iter().copied().map(BackupId).collect());
        run(Prune::new(self.open(), &victims, Retention::default())?)
    }

    fn blobs(&self) -> Vec<String> {
        let store = self.open().store;
        let of = |dir: String| {
            store.list(&dir, "").expect("listed").into_iter().map(move |it| format!("{dir}/{it}"))
        };
        blob_directories().flat_map(of).collect()
    }

    /// The bytes that the latest backup has read and sent.
    fn costs(&self) -> [usize; 2] {
        let latest = self.open().catalog(None).expect("listed").remove(0);
        [latest.read_bytes as usize, latest.sent_bytes as usize]
    }
}

#[test]
fn every_backup_of_a_chain_of_random_changes_is_restored_after_the_others_are_gone() {
    let bench = Bench::new();
    let mut dice = fastrand::Rng::with_seed(1);
    let mut disk = [noise(1, 2 * MIB), vec![0; MIB], noise(2, MIB + 512)].concat();
    let mut versions = vec![disk.clone()];
    bench.back_up(0, &disk);
    for id in 1..8 {
        let mut changes = Vec::new();
        for _ in 0..dice.usize(..20) {
            let start = dice.usize(..=disk.len() / 8192) * 8192;
            let end = disk.len().min(start + dice.choice([8192, 40960, 2 * MIB]).expect("one"));
            let new =
                if dice.bool() { vec![0; end - start] } else { noise(dice.u64(..), end - start) };
            disk[start..end].copy_from_slice(&new);
            changes.push(start as u64..end as u64);
        }
        run(bench.begin(id, Box::new(Changed(disk.clone(), changes)), [true, false]))
            .expect("stored");
        versions.push(disk.clone());
    }
    for (id, version) in (0..).zip(&versions) {
        assert!(bench.restore(id, disk.len()).expect("restored") == *version, "{id}");
        let mut reader = Reader::new(bench.open(), &web1(), Some(BackupId(id))).expect("opens");
        for (start, part) in (0..).step_by(70_001).zip(version.chunks(70_001)) {
            let mut bytes = vec![9; part.len()];
            reader.read(0, start, &mut bytes).expect("read");
            assert!(bytes == part, "{id} at {start}");
        }
        bench.forget(&[id]).expect("forgotten");
    }
    assert_eq!(bench.blobs(), [""; 0]);
}

#[test]
fn scattered_changes_cost_only_their_own_size() {
    let bench = Bench::new();
    let mut disk = noise(1, 4 * MIB);
    bench.back_up(1, &disk);
    let starts = (0..4).map(|n| n * MIB + 8192);
    starts.clone().for_each(|at| disk[at] ^= 1);
    let changes = starts.map(|at| at as u64..at as u64 + 8192).collect();
    run(bench.begin(2, Box::new(Changed(disk, changes)), [true, false])).expect("stored");
    let [read, sent] = bench.costs();
    assert!(read == 4 * 8192 && sent < 5 * 8192, "{read} {sent}");
}

#[test]
fn equal_content_is_sent_once_however_many_steps_it_takes() {
    let bench = Bench::new();
    let disk = noise(1, MIB).repeat(65);
    bench.back_up(1, &disk);
    assert!(bench.costs()[1] < MIB + 4096);
    bench.back_up(2, &disk);
    assert!(bench.costs()[1] < 4096 && bench.restore(2, disk.len()).expect("restored") == disk);
}

#[test]
fn a_larger_target_is_cleared_and_a_smaller_one_is_refused() {
    let bench = Bench::new();
    bench.back_up(1, b"content");
    assert_eq!(bench.restore(1, 9).expect("restored"), b"content\0\0");
    assert!(matches!(bench.restore(1, 6), Err(BackupError::TooSmall { .. })));
}

#[test]
fn nothing_can_be_read_without_the_key() {
    let bench = Bench::new();
    bench.back_up(1, b"sesame");
    let archive = bench.open();
    let header = archive.entry(bench.2, &web1(), BackupId(1)).name();
    for name in bench.blobs().into_iter().chain([header]) {
        let object = archive.store.get(&name).expect("read").expect("exists");
        let text = name + &String::from_utf8_lossy(&object);
        assert!(!text.contains("sesame") && !text.contains("web1"));
    }
    let key = other_key();
    let other = Repository { key, ..bench.0.clone() };
    assert!(matches!(Archive::create(&other), Err(BackupError::WrongKey(_))));
}

#[test]
fn any_object_that_is_changed_exchanged_or_lost_is_found_and_a_full_backup_repairs_it() {
    let bench = Bench::new();
    let disk = noise(1, MIB + 512);
    bench.back_up(1, &disk);
    let store = bench.open().store;
    let blobs = bench.blobs();
    for (n, name) in blobs.iter().enumerate() {
        let get = |name| store.get(name).expect("read").expect("exists");
        let mut changed = get(name);
        let other = get(&blobs[(n + 1) % blobs.len()]);
        changed[30] ^= 1;
        for object in [Some(changed), Some(other), Some(Vec::new()), None] {
            object.map_or_else(|| store.remove(name), |it| store.put(name, &it)).expect("done");
            assert!(matches!(bench.verify(), Err(BackupError::Unsound(_))));
            assert!(bench.restore(1, disk.len()).is_err());
        }
        run(bench.begin(2, Box::new(disk.clone()), [false, true])).expect("stored");
        bench.verify().expect("both are intact");
    }
}

#[test]
fn a_backup_fails_if_the_repository_was_pruned_meanwhile() {
    let bench = Bench::new();
    let mut create = bench.begin(1, Box::new(noise(1, MIB)), [false; 2]);
    create.step().expect("its blobs are stored");
    bench.forget(&[]).expect("pruned");
    assert!(matches!(run(create), Err(BackupError::Pruning)));
    assert_eq!(bench.open().catalog(None).expect("listed"), []);
}

#[test]
fn an_interrupted_prune_holds_backups_back_and_cannot_continue_after_the_next_one() {
    let bench = Bench::new();
    bench.back_up(1, b"content");
    let all = Victims::Instance(web1());
    let interrupted = Prune::new(bench.open(), &all, Retention::default()).expect("begun");
    assert!(matches!(
        Base::of(&bench.open(), (&web1(), BackupId(2)), false),
        Err(BackupError::Pruning)
    ));
    bench.forget(&[]).expect("pruned");
    bench.back_up(2, b"content");
    assert!(matches!(run(interrupted), Err(BackupError::Pruning)));
    bench.verify().expect("intact");
}

#[test]
fn no_blob_is_removed_while_a_backup_is_unreadable() {
    let bench = Bench::new();
    bench.back_up(1, b"content");
    let before = bench.blobs();
    bench.damage_header(1);
    assert!(bench.forget(&[]).expect("done").contains("No space is freed"));
    assert_eq!(bench.blobs(), before);
    let base = Base::of(&bench.open(), (&web1(), BackupId(2)), false);
    assert!(base.expect("not held back").warning.is_some());
}

#[test]
fn good_backups_do_not_expire_in_favour_of_an_unreadable_one() {
    let bench = Bench::new();
    (1..3).for_each(|id| bench.back_up(id, b"content"));
    bench.damage_header(2);
    assert!(matches!(bench.keep_last(), Err(BackupError::Unreadable(BackupId(2), _))));
    assert_eq!(bench.ids(), [1, 2]);
}

#[test]
fn a_new_instance_does_not_make_the_backups_of_its_namesake_expire() {
    let mut bench = Bench::new();
    for id in 1..5 {
        bench.2 = InstanceUuid(Uuid::from_u128((id / 3).into()));
        bench.back_up(id, b"content");
    }
    bench.keep_last().expect("pruned");
    assert_eq!(bench.ids(), [2, 4]);
}

#[test]
fn only_the_first_backup_after_a_failed_verification_sends_everything() {
    let bench = Bench::new();
    let disk = noise(1, MIB);
    bench.back_up(1, &disk);
    let archive = bench.open();
    archive.store.remove(&repository::blob_name(&archive.keys.id_of(&disk))).expect("removed");
    bench.verify().expect_err("a blob is missing");
    bench.back_up(2, &disk);
    bench.verify().expect("both are intact");
    bench.back_up(3, &disk);
    assert!(bench.costs()[1] < 4096);
}

#[test]
fn no_backup_is_made_behind_one_from_the_future() {
    let bench = Bench::new();
    bench.back_up(2, b"content");
    assert!(Base::of(&bench.open(), (&web1(), BackupId(1)), true).is_err());
}

#[test]
fn padding_is_not_backed_up() {
    let bench = Bench::new();
    let mut file = tempfile::tempfile().expect("made");
    file.write_all(b"content and padding").expect("written");
    run(bench.begin(1, Box::new(Head(file, 7)), [false; 2])).expect("stored");
    assert_eq!(bench.restore(1, 7).expect("fits"), b"content");
}

#[test]
fn a_place_with_other_content_does_not_become_a_repository() {
    let bench = Bench::new();
    bench.back_up(1, b"content");
    let store = bench.open().store;
    for keyring in ["repository", "repository-copy"] {
        store.remove(keyring).expect("removed");
    }
    assert!(matches!(Archive::create(&bench.0), Err(BackupError::NotEmpty(_))));
}

#[test]
fn a_listing_has_more_than_one_page() {
    let archive = Bench::new();
    let store = archive.open().store;
    let put = |n: u32| store.put(&format!("backups/{n}"), b"");
    crate::store::in_parallel(8, 0..1_001, put).expect("written");
    assert_eq!(store.list("backups", "").expect("listed").len(), 1_001);
}

/// Creates a good backup 1 and a backup 2, and applies `damage` to a blob that only 2 uses.
fn with_bad_latest(harm: fn(&Archive, &str) -> io::Result<()>) -> Bench {
    let bench = Bench::new();
    bench.back_up(1, &[noise(1, MIB), noise(2, MIB)].concat());
    bench.back_up(2, &[noise(1, MIB), noise(3, MIB)].concat());
    let archive = bench.open();
    harm(&archive, &repository::blob_name(&archive.keys.id_of(&noise(3, MIB)))).expect("changed");
    bench
}

fn damaged_in_catalog(bench: &Bench) -> Vec<bool> {
    bench.open().catalog(Some(&web1())).expect("listed").iter().map(|row| row.is_damaged).collect()
}

#[test]
fn a_good_backup_does_not_expire_in_favour_of_one_with_a_bad_blob() {
    let removed = with_bad_latest(|archive, name| archive.store.remove(name));
    let changed = with_bad_latest(|archive, name| archive.store.put(name, b"damage"));
    for bench in [removed, changed] {
        assert!(matches!(bench.keep_last(), Err(BackupError::Spared(_))));
        bench.restore(1, 2 * MIB).expect("it was kept");
        assert_eq!(damaged_in_catalog(&bench), [false, true]);
    }
}

#[test]
fn the_plan_of_a_prune_keeps_what_known_damage_keeps() {
    let bench = with_bad_latest(|archive, name| archive.store.remove(name));
    let keep = Retention { last: 1, ..Retention::default() };
    let planned = || bench.open().victims(&Victims::Expired, keep).expect("listed");
    assert_eq!(planned(), [BackupId(1)]);
    bench.verify().expect_err("the latest is damaged");
    assert_eq!(planned(), []);
}

#[test]
fn the_next_good_backup_lets_the_others_expire() {
    let bench = with_bad_latest(|archive, name| archive.store.remove(name));
    bench.keep_last().expect_err("the latest is damaged");
    bench.back_up(3, &[noise(1, MIB), noise(3, MIB)].concat());
    bench.keep_last().expect("the latest is good");
    assert_eq!(bench.ids(), [3]);
}

#[test]
fn damage_that_a_restore_finds_is_shown_until_it_is_repaired() {
    let bench = with_bad_latest(|archive, name| archive.store.remove(name));
    bench.restore(2, 2 * MIB).expect_err("a blob is missing");
    assert_eq!(damaged_in_catalog(&bench), [false, true]);
    bench.back_up(3, &noise(3, MIB));
    bench.verify().expect("the blob is back");
    assert_eq!(damaged_in_catalog(&bench), [false; 3]);
}

fn other_key() -> SecretParams {
    PrivateParams::from_iter([(KEY.into(), "6f".repeat(32))]).into()
}

#[test]
fn a_new_key_opens_all_backups_and_the_old_one_none_of_the_new() {
    let mut bench = Bench::new();
    bench.back_up(1, &noise(1, MIB));
    let with_old_keys = bench.open();
    for _repetition in 0..2 {
        Archive::change_key(&bench.0, &other_key()).expect("changed");
    }
    assert!(matches!(Archive::open(&bench.0), Err(BackupError::WrongKey(_))));

    bench.0.key = other_key();
    bench.back_up(2, &noise(2, MIB));
    for id in [1, 2] {
        assert!(bench.restore(id, MIB).expect("restored") == noise(id, MIB));
    }
    with_old_keys.blob(&with_old_keys.keys.id_of(&noise(2, MIB))).expect_err("it has another key");
}

#[test]
fn a_damaged_keyring_is_read_from_its_copy() {
    let bench = Bench::new();
    bench.back_up(1, &noise(1, MIB));
    bench.open().store.put("repository", b"damage").expect("written");
    bench.restore(1, MIB).expect("restored");
}
