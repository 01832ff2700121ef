//! Tests that back up in-memory disks to a directory.
//!
//! With `GANTRY_TEST_S3=LOCATION,ACCESS_KEY,SECRET_KEY` they use that bucket instead.
//! `cargo xtask lab s3` runs them this way against Ceph's gateway.

mod copies;
mod faults;
mod untracked_writes;

use std::io::{self, Read, Write};
use std::ops::Range;

use gantry_model::config::CaptureMode;
use gantry_model::config::backups::{
    ACCESS_KEY, BackupId, KEY, PruneSelection, Repository, Retention, SECRET_KEY,
};
use gantry_model::config::description::{
    DESCRIPTION_VERSION, InstanceDescription, StoredDescription,
};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::names::InstanceName;
use gantry_model::params::{PrivateParams, SecretParams};
use uuid::Uuid;

use super::*;
use crate::store::blob_directories;

const MIB: usize = 1 << 20;
const DISK: DiskUuid = DiskUuid(Uuid::from_u128(7));

struct Fixture {
    repository: Repository,
    dir: tempfile::TempDir,
    /// The id of the instance `web1`.
    instance: InstanceUuid,
}

fn web1() -> InstanceName {
    "web1".parse().expect("a name")
}

fn random_bytes(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(seed).fill(&mut bytes);
    bytes
}

fn run(mut operation: impl BackupOperation) -> Result<String, BackupError> {
    loop {
        if let Progress::Done(summary) =
            operation.step().inspect_err(|_| drop(operation.abandon()))?
        {
            return Ok(summary);
        }
    }
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("made");
        let s3 = std::env::var("GANTRY_TEST_S3").unwrap_or_default();
        let (location, keys) = match s3.split(',').collect::<Vec<_>>()[..] {
            [location, access, secret] => {
                (format!("{location}/{}", Uuid::new_v4()), [access, secret])
            }
            _ => (dir.path().display().to_string(), ["", ""]),
        };
        let key = "5e".repeat(32);
        let secrets = [(KEY, &*key), (ACCESS_KEY, keys[0]), (SECRET_KEY, keys[1])];
        let secrets =
            secrets.map(|(name, value)| (name.into(), value.into())).into_iter().collect();
        let repository = Repository::new("main".parse().expect("a name"), location, secrets);
        assert!(OpenRepository::create(&repository).expect("created"));
        Self { repository, dir, instance: InstanceUuid(Uuid::nil()) }
    }

    fn open(&self) -> OpenRepository {
        OpenRepository::open(&self.repository).expect("opens")
    }

    fn begin(
        &self,
        id: u64,
        disk: Box<dyn Source>,
        changes: Option<Vec<Range<u64>>>,
        full: bool,
    ) -> CreateOperation {
        let base = BaseBackup::find(&self.open(), &web1(), BackupId(id), full).expect("read");
        let changes = changes.map(|ranges| DiskChanges::new(DISK, ranges));
        let disks = vec![DiskSource { uuid: DISK, source: disk, changes }];
        let metadata = BackupMetadata {
            uuid: self.instance,
            instance: web1(),
            id: BackupId(id),
            capture: CaptureMode::Stopped,
        };
        CreateOperation::new(self.open(), base, metadata, self.description(), disks).expect("begun")
    }

    fn description(&self) -> StoredDescription {
        let description = InstanceDescription {
            version: DESCRIPTION_VERSION,
            name: web1(),
            uuid: Some(self.instance),
            tags: Vec::new(),
            settings: Default::default(),
            os: String::new(),
            osparams: Default::default(),
            osparams_private: Default::default(),
            hypervisor: None,
            hvparams: Default::default(),
            default_hvparams: Default::default(),
            beparams: Default::default(),
            disk_template: None,
            disks: Vec::new(),
            nics: Vec::new(),
            identity: None,
            board: None,
        };
        StoredDescription::new(description).expect("valid")
    }

    fn back_up(&self, id: u64, disk: &[u8]) {
        run(self.begin(id, Box::new(disk.to_vec()), None, false)).expect("stored");
    }

    fn restore(&self, id: u64, length: usize) -> Result<Vec<u8>, BackupError> {
        let path = self.dir.path().join("target");
        std::fs::File::create(&path)
            .and_then(|mut file| file.write_all(&vec![9; length]))
            .expect("made");
        let target = std::fs::File::options().write(true).open(&path).expect("opens");
        run(RestoreOperation::new(
            self.open(),
            &web1(),
            BackupId(id),
            &DISK.to_string(),
            target,
            false,
        )?)?;
        let mut content = Vec::new();
        std::fs::File::open(&path)
            .and_then(|mut file| file.read_to_end(&mut content))
            .expect("read");
        Ok(content)
    }

    fn verify(&self) -> Result<String, BackupError> {
        run(VerifyOperation::new(self.open(), None, None, Vec::new())?)
    }

    fn prune_all_but_last(&self) -> Result<String, BackupError> {
        let keep = Retention { last: 1, ..Retention::default() };
        let zone = &self.repository.time_zone;
        run(PruneOperation::new(self.open(), &PruneSelection::Expired, keep, zone)?)
    }

    fn ids(&self) -> Vec<u64> {
        self.open().list_entries(None).expect("listed").iter().map(|entry| entry.id.0).collect()
    }

    fn damage_header(&self, id: u64) {
        let name = self.open().entry(self.instance, &web1(), BackupId(id)).name();
        self.open().store.put(&name, b"damage").expect("written");
    }

    fn remove_backups(&self, ids: &[u64]) -> Result<String, BackupError> {
        let selection = PruneSelection::Backups(ids.iter().copied().map(BackupId).collect());
        let zone = &self.repository.time_zone;
        run(PruneOperation::new(self.open(), &selection, Retention::default(), zone)?)
    }

    fn blobs(&self) -> Vec<String> {
        let store = self.open().store;
        let blobs_in = |dir: String| {
            store
                .list(&dir, "")
                .expect("listed")
                .into_iter()
                .map(move |name| format!("{dir}/{name}"))
        };
        blob_directories().flat_map(blobs_in).collect()
    }

    /// The bytes that the latest backup has read and sent.
    fn bytes_read_and_sent(&self) -> [usize; 2] {
        let latest = self.open().read_catalog(None, None).expect("listed").remove(0);
        [latest.read_bytes as usize, latest.sent_bytes as usize]
    }
}

#[test]
fn every_backup_of_a_chain_of_random_changes_is_restored_after_the_others_are_gone() {
    let fixture = Fixture::new();
    let mut rng = fastrand::Rng::with_seed(1);
    let mut disk = [random_bytes(1, 2 * MIB), vec![0; MIB], random_bytes(2, MIB + 512)].concat();
    let mut versions = vec![disk.clone()];
    fixture.back_up(0, &disk);
    for id in 1..8 {
        let mut changes = Vec::new();
        for _ in 0..rng.usize(..20) {
            let start = rng.usize(..=disk.len() / 8192) * 8192;
            let end = disk.len().min(start + rng.choice([8192, 40960, 2 * MIB]).expect("one"));
            let new = if rng.bool() {
                vec![0; end - start]
            } else {
                random_bytes(rng.u64(..), end - start)
            };
            disk[start..end].copy_from_slice(&new);
            changes.push(start as u64..end as u64);
        }
        run(fixture.begin(id, Box::new(disk.clone()), Some(changes), false)).expect("stored");
        versions.push(disk.clone());
    }
    for (id, version) in (0..).zip(&versions) {
        assert!(fixture.restore(id, disk.len()).expect("restored") == *version, "{id}");
        let mut reader = Reader::new(fixture.open(), &web1(), Some(BackupId(id))).expect("opens");
        for (start, part) in (0..).step_by(70_001).zip(version.chunks(70_001)) {
            let mut bytes = vec![9; part.len()];
            reader.read(0, start, &mut bytes).expect("read");
            assert!(bytes == part, "{id} at {start}");
        }
        fixture.remove_backups(&[id]).expect("forgotten");
    }
    assert_eq!(fixture.blobs(), [""; 0]);
}

#[test]
fn scattered_changes_cost_only_their_own_size() {
    let fixture = Fixture::new();
    let mut disk = random_bytes(1, 4 * MIB);
    fixture.back_up(1, &disk);
    let starts = (0..4).map(|index| index * MIB + 8192);
    for start in starts.clone() {
        disk[start] ^= 1;
    }
    let changes = starts.map(|start| start as u64..start as u64 + 8192).collect();
    run(fixture.begin(2, Box::new(disk), Some(changes), false)).expect("stored");
    let [read, sent] = fixture.bytes_read_and_sent();
    // Up to six samples of 4 KiB are read too.
    assert!((4 * 8192..=7 * 8192).contains(&read) && sent < 5 * 8192, "{read} {sent}");
}

#[test]
fn equal_content_is_sent_once_however_many_steps_it_takes() {
    let fixture = Fixture::new();
    let disk = random_bytes(1, MIB).repeat(65);
    fixture.back_up(1, &disk);
    assert!(fixture.bytes_read_and_sent()[1] < MIB + 4096);
    fixture.back_up(2, &disk);
    assert!(
        fixture.bytes_read_and_sent()[1] < 4096
            && fixture.restore(2, disk.len()).expect("restored") == disk
    );
}

#[test]
fn a_larger_target_is_cleared_and_a_smaller_one_is_refused() {
    let fixture = Fixture::new();
    fixture.back_up(1, b"content");
    assert_eq!(fixture.restore(1, 9).expect("restored"), b"content\0\0");
    assert!(matches!(fixture.restore(1, 6), Err(BackupError::TooSmall { .. })));
}

#[test]
fn nothing_can_be_read_without_the_key() {
    let fixture = Fixture::new();
    fixture.back_up(1, b"sesame");
    let repository = fixture.open();
    let header = repository.entry(fixture.instance, &web1(), BackupId(1)).name();
    for name in fixture.blobs().into_iter().chain([header]) {
        let object = repository.store.get(&name).expect("read").expect("exists");
        let text = name + &String::from_utf8_lossy(&object);
        assert!(!text.contains("sesame") && !text.contains("web1"));
    }
    let key = other_key();
    let other = Repository { key, ..fixture.repository.clone() };
    assert!(matches!(OpenRepository::create(&other), Err(BackupError::WrongKey(_))));
}

#[test]
fn any_object_that_is_changed_exchanged_or_lost_is_found_and_a_full_backup_repairs_it() {
    let fixture = Fixture::new();
    let disk = random_bytes(1, MIB + 512);
    fixture.back_up(1, &disk);
    let store = fixture.open().store;
    let blobs = fixture.blobs();
    for (index, name) in blobs.iter().enumerate() {
        let get = |name| store.get(name).expect("read").expect("exists");
        let mut changed = get(name);
        let other = get(&blobs[(index + 1) % blobs.len()]);
        changed[30] ^= 1;
        for object in [Some(changed), Some(other), Some(Vec::new()), None] {
            match object {
                Some(bytes) => store.put(name, &bytes).expect("written"),
                None => store.remove(name).expect("removed"),
            }
            assert!(matches!(fixture.verify(), Err(BackupError::VerificationFailed(..))));
            assert!(fixture.restore(1, disk.len()).is_err());
        }
        run(fixture.begin(2, Box::new(disk.clone()), None, true)).expect("stored");
        fixture.verify().expect("both are intact");
    }
}

#[test]
fn a_backup_fails_if_the_repository_was_pruned_meanwhile() {
    let fixture = Fixture::new();
    let mut create = fixture.begin(1, Box::new(random_bytes(1, MIB)), None, false);
    create.step().expect("its blobs are stored");
    fixture.remove_backups(&[]).expect("pruned");
    assert!(matches!(run(create), Err(BackupError::Pruning)));
    assert_eq!(fixture.open().read_catalog(None, None).expect("listed"), []);
}

#[test]
fn an_interrupted_prune_blocks_backups_and_cannot_continue_after_the_next_prune() {
    let fixture = Fixture::new();
    fixture.back_up(1, b"content");
    let selection = PruneSelection::Instance(web1());
    let zone = &fixture.repository.time_zone;
    let interrupted =
        PruneOperation::new(fixture.open(), &selection, Retention::default(), zone).expect("begun");
    assert!(matches!(
        BaseBackup::find(&fixture.open(), &web1(), BackupId(2), false),
        Err(BackupError::Pruning)
    ));
    fixture.remove_backups(&[]).expect("pruned");
    fixture.back_up(2, b"content");
    assert!(matches!(run(interrupted), Err(BackupError::Pruning)));
    fixture.verify().expect("intact");
}

#[test]
fn no_blob_is_removed_while_a_backup_is_unreadable() {
    let fixture = Fixture::new();
    fixture.back_up(1, b"content");
    let before = fixture.blobs();
    fixture.damage_header(1);
    assert!(fixture.remove_backups(&[]).expect("done").contains("No space is freed"));
    assert_eq!(fixture.blobs(), before);
    let base = BaseBackup::find(&fixture.open(), &web1(), BackupId(2), false);
    assert!(base.expect("not held back").warning.is_some());
}

#[test]
fn good_backups_do_not_expire_in_favour_of_an_unreadable_one() {
    let fixture = Fixture::new();
    for id in 1..3 {
        fixture.back_up(id, b"content");
    }
    fixture.damage_header(2);
    assert!(matches!(fixture.prune_all_but_last(), Err(BackupError::Unreadable(BackupId(2), _))));
    assert_eq!(fixture.ids(), [1, 2]);
}

#[test]
fn a_new_instance_does_not_make_the_backups_of_its_namesake_expire() {
    let mut fixture = Fixture::new();
    for id in 1..5 {
        fixture.instance = InstanceUuid(Uuid::from_u128((id / 3).into()));
        fixture.back_up(id, b"content");
    }
    fixture.prune_all_but_last().expect("pruned");
    assert_eq!(fixture.ids(), [2, 4]);
}

#[test]
fn only_the_first_backup_after_a_failed_verification_sends_everything() {
    let fixture = Fixture::new();
    let disk = random_bytes(1, MIB);
    fixture.back_up(1, &disk);
    let repository = fixture.open();
    repository
        .store
        .remove(&repository::blob_name(&repository.keys.hash_blob(&disk)))
        .expect("removed");
    fixture.verify().expect_err("a blob is missing");
    fixture.back_up(2, &disk);
    fixture.verify().expect("both are intact");
    fixture.back_up(3, &disk);
    assert!(fixture.bytes_read_and_sent()[1] < 4096);
}

#[test]
fn a_backup_is_rejected_if_the_latest_one_is_dated_later() {
    let fixture = Fixture::new();
    fixture.back_up(2, b"content");
    assert!(BaseBackup::find(&fixture.open(), &web1(), BackupId(1), true).is_err());
}

#[test]
fn padding_is_not_backed_up() {
    let fixture = Fixture::new();
    let mut file = tempfile::tempfile().expect("made");
    file.write_all(b"content and padding").expect("written");
    run(fixture.begin(1, Box::new(FilePrefix(file, 7)), None, false)).expect("stored");
    assert_eq!(fixture.restore(1, 7).expect("fits"), b"content");
}

#[test]
fn a_web_page_is_not_mistaken_for_a_wrong_key() {
    let fixture = Fixture::new();
    let store = fixture.open().store;
    for keyring in ["repository", "repository-copy"] {
        store.put(keyring, b"<!DOCTYPE html><title>Log in</title>").expect("written");
    }
    assert!(matches!(OpenRepository::open(&fixture.repository), Err(BackupError::WebPage(_))));
}

#[test]
fn a_location_with_other_content_does_not_become_a_repository() {
    let fixture = Fixture::new();
    fixture.back_up(1, b"content");
    let store = fixture.open().store;
    for keyring in ["repository", "repository-copy"] {
        store.remove(keyring).expect("removed");
    }
    assert!(matches!(OpenRepository::create(&fixture.repository), Err(BackupError::NotEmpty(_))));
}

#[test]
fn a_listing_has_more_than_one_page() {
    let fixture = Fixture::new();
    let store = fixture.open().store;
    let put = |n: u32| store.put(&format!("backups/{n}"), b"");
    crate::store::map_in_parallel(8, 0..1_001, put).expect("written");
    assert_eq!(store.list("backups", "").expect("listed").len(), 1_001);
}

/// Creates a good backup 1 and a backup 2, and applies `damage` to a blob that only 2 uses.
fn fixture_with_damaged_latest(damage: fn(&OpenRepository, &str) -> io::Result<()>) -> Fixture {
    let fixture = Fixture::new();
    fixture.back_up(1, &[random_bytes(1, MIB), random_bytes(2, MIB)].concat());
    fixture.back_up(2, &[random_bytes(1, MIB), random_bytes(3, MIB)].concat());
    let repository = fixture.open();
    damage(&repository, &repository::blob_name(&repository.keys.hash_blob(&random_bytes(3, MIB))))
        .expect("changed");
    fixture
}

fn damaged_in_catalog(fixture: &Fixture) -> Vec<bool> {
    fixture
        .open()
        .read_catalog(Some(&web1()), None)
        .expect("listed")
        .iter()
        .map(|row| row.is_damaged)
        .collect()
}

#[test]
fn a_good_backup_does_not_expire_in_favour_of_one_with_a_bad_blob() {
    let removed = fixture_with_damaged_latest(|repository, name| repository.store.remove(name));
    let changed =
        fixture_with_damaged_latest(|repository, name| repository.store.put(name, b"damage"));
    for fixture in [removed, changed] {
        assert!(matches!(fixture.prune_all_but_last(), Err(BackupError::ExpiredKept(_))));
        fixture.restore(1, 2 * MIB).expect("it was kept");
        assert_eq!(damaged_in_catalog(&fixture), [false, true]);
    }
}

#[test]
fn the_prune_preview_omits_backups_that_are_kept_because_of_damage() {
    let fixture = fixture_with_damaged_latest(|repository, name| repository.store.remove(name));
    let keep = Retention { last: 1, ..Retention::default() };
    let zone = &fixture.repository.time_zone;
    let planned =
        || fixture.open().preview_prune(&PruneSelection::Expired, keep, zone).expect("listed");
    assert_eq!(planned(), [BackupId(1)]);
    fixture.verify().expect_err("the latest is damaged");
    assert_eq!(planned(), []);
}

#[test]
fn nothing_expires_in_an_unknown_time_zone() {
    let fixture = Fixture::new();
    fixture.back_up(1, b"first");
    fixture.back_up(2, b"second");
    let keep = Retention { daily: 1, ..Retention::default() };
    let zone = serde_json::from_str("\"Mars/Olympus\"").expect("any text");
    let prune = PruneOperation::new(fixture.open(), &PruneSelection::Expired, keep, &zone);
    assert!(matches!(prune, Err(BackupError::Settings(_))));
    assert_eq!(fixture.ids(), [1, 2]);
}

#[test]
fn the_next_good_backup_lets_the_others_expire() {
    let fixture = fixture_with_damaged_latest(|repository, name| repository.store.remove(name));
    fixture.prune_all_but_last().expect_err("the latest is damaged");
    fixture.back_up(3, &[random_bytes(1, MIB), random_bytes(3, MIB)].concat());
    fixture.prune_all_but_last().expect("the latest is good");
    assert_eq!(fixture.ids(), [3]);
}

#[test]
fn damage_that_a_restore_finds_is_shown_until_it_is_repaired() {
    let fixture = fixture_with_damaged_latest(|repository, name| repository.store.remove(name));
    fixture.restore(2, 2 * MIB).expect_err("a blob is missing");
    assert_eq!(damaged_in_catalog(&fixture), [false, true]);
    fixture.back_up(3, &random_bytes(3, MIB));
    fixture.verify().expect("the blob is back");
    assert_eq!(damaged_in_catalog(&fixture), [false; 3]);
}

fn other_key() -> SecretParams {
    PrivateParams::from_iter([(KEY.into(), "6f".repeat(32))]).into()
}

#[test]
fn a_new_key_opens_all_backups_and_the_old_one_none_of_the_new() {
    let mut fixture = Fixture::new();
    fixture.back_up(1, &random_bytes(1, MIB));
    let with_old_keys = fixture.open();
    for _repetition in 0..2 {
        OpenRepository::change_key(&fixture.repository, &other_key()).expect("changed");
    }
    assert!(matches!(OpenRepository::open(&fixture.repository), Err(BackupError::WrongKey(_))));

    fixture.repository.key = other_key();
    fixture.back_up(2, &random_bytes(2, MIB));
    for id in [1, 2] {
        assert!(fixture.restore(id, MIB).expect("restored") == random_bytes(id, MIB));
    }
    with_old_keys
        .read_blob(&with_old_keys.keys.hash_blob(&random_bytes(2, MIB)))
        .expect_err("it has another key");
}

#[test]
fn backups_after_a_half_finished_key_change_survive_the_next_change() {
    let mut fixture = Fixture::new();
    let store = fixture.open().store;
    let old_copy = store.get("repository-copy").expect("read").expect("exists");
    OpenRepository::change_key(&fixture.repository, &other_key()).expect("changed");
    store.put("repository-copy", &old_copy).expect("written");
    fixture.repository.pending_keys.push(other_key());
    fixture.back_up(1, b"content");

    // The old key still opens the copy, which lacks the key of that backup.
    OpenRepository::change_key(&fixture.repository, &fixture.repository.key).expect("changed");
    fixture.repository.pending_keys.clear();
    assert_eq!(fixture.restore(1, 7).expect("restored"), b"content");
}

#[test]
fn a_damaged_keyring_is_read_from_its_copy() {
    let fixture = Fixture::new();
    fixture.back_up(1, &random_bytes(1, MIB));
    fixture.open().store.put("repository", b"damage").expect("written");
    fixture.restore(1, MIB).expect("restored");
}
