//! Tests of patches and their logs, on files.

use std::path::PathBuf;

use super::*;

const DISK: DiskUuid = DiskUuid(uuid::Uuid::nil());
const LENGTH: usize = 6 << 20;

struct Replica {
    dir: tempfile::TempDir,
}

impl Replica {
    /// A disk that is full of ones.
    fn new() -> Self {
        let replica = Self { dir: tempfile::tempdir().expect("created") };
        std::fs::write(replica.dir.path().join("disk"), vec![1; LENGTH]).expect("written");
        replica
    }

    fn open(&self) -> ReplicaDisks {
        let file = File::options().read(true).write(true).open(self.dir.path().join("disk"));
        let mut disks = ReplicaDisks::default();
        disks.add(DISK, file.expect("opened")).expect("measured");
        disks
    }

    fn content(&self) -> Vec<u8> {
        std::fs::read(self.dir.path().join("disk")).expect("read")
    }

    fn log_path(&self) -> PathBuf {
        self.dir.path().join("log")
    }

    /// Writes a redo log with two records, and returns its length.
    fn write_redo_log(&self) -> u64 {
        let mut log = PatchLog::create(&self.log_path()).expect("created");
        log.append(&[data(0, &[7; 10])]).expect("appended");
        log.append(&[data(5000, &[8; 10])]).expect("appended");
        log.flush().expect("flushed")
    }

    fn undoable(&self) -> UndoableDisks {
        UndoableDisks::new(self.open(), PatchLog::create(&self.log_path()).expect("created"))
    }
}

fn data(offset: u64, bytes: &[u8]) -> Patch {
    Patch { disk: DISK, offset, content: PatchContent::Data(Bytes::copy_from_slice(bytes)) }
}

#[test]
fn only_the_blocks_that_differ_become_patches() {
    let disks = Replica::new().open();
    let window = [0..16_384, 65_536..70_000];
    let old = disks.read(DISK, &window).expect("read");
    let mut new = old.clone();
    new[4096..8192].fill(0);
    new[12_288..16_385].fill(2);
    new[20_847] = 3;
    let (ours, theirs) = (hash_blocks(&window, &new), hash_blocks(&window, &old));
    let patches = find_patches(DISK, &window, &new.clone().into(), &ours, &theirs);
    let ranges: Vec<_> = patches.iter().map(Patch::range).collect();
    assert_eq!(ranges, [4096..8192, 12_288..16_384, 65_536..70_000]);
    disks.apply(&patches).expect("applied");
    assert_eq!(disks.read(DISK, &window).expect("read"), new);
}

#[test]
fn windows_cover_their_ranges_up_to_the_end_of_the_disk() {
    const MIB: u64 = 1 << 20;
    let ranges = vec![0..MIB, 2 * MIB..6 * MIB, 7 * MIB..9 * MIB, 10 * MIB..11 * MIB];
    let windows: Vec<_> = split_into_windows(ranges, 8 * MIB).collect();
    assert_eq!(windows, [[0..MIB, 2 * MIB..5 * MIB], [5 * MIB..6 * MIB, 7 * MIB..8 * MIB]]);
}

#[test]
fn a_patch_cannot_extend_a_disk() {
    let replica = Replica::new();
    replica.open().apply(&[data(LENGTH as u64 - 1, &[2, 2])]).expect_err("outside");
    assert_eq!(replica.content(), vec![1; LENGTH]);
}

#[test]
fn a_redo_log_is_applied_once() {
    let replica = Replica::new();
    let length = replica.write_redo_log();
    replay_redo_log(&replica.log_path(), length, &replica.open()).expect("applied");
    replica.open().apply(&[data(0, &[9])]).expect("applied");
    replay_redo_log(&replica.log_path(), length, &replica.open()).expect("nothing to do");
    let content = replica.content();
    assert_eq!([content[0], content[1], content[5000]], [9, 7, 8]);
}

#[test]
fn a_short_or_missing_redo_log_is_an_error() {
    let replica = Replica::new();
    let length = replica.write_redo_log();
    let replay = || replay_redo_log(&replica.log_path(), length, &replica.open());
    let log = File::options().write(true).open(replica.log_path()).expect("opened");
    log.set_len(length - 1).expect("truncated");
    assert_eq!(replay().expect_err("damaged").kind(), io::ErrorKind::InvalidData);
    std::fs::remove_file(replica.log_path()).expect("removed");
    assert_eq!(replay().expect_err("missing").kind(), io::ErrorKind::InvalidData);
}

#[test]
fn an_undo_log_takes_back_repeated_writes() {
    let replica = Replica::new();
    let mut disks = replica.undoable();
    for fill in [2, 3] {
        disks.write(data(100, &vec![fill; 5 << 20])).expect("written");
    }
    disks.write(Patch { content: PatchContent::Zeros(50), ..data(0, &[]) }).expect("queued");
    disks.close().expect("flushed");
    drop(disks);
    let content = replica.content();
    assert_eq!([content[0], content[50], content[100]], [0, 1, 3]);
    replay_undo_log(&replica.log_path(), &replica.open()).expect("undone");
    assert!(replica.content() == vec![1; LENGTH]);
}

#[test]
fn a_lost_write_fails_the_close() {
    let replica = Replica::new();
    let mut disks = replica.undoable();
    disks.write(data(1, &vec![2; LENGTH])).expect_err("outside");
    disks.close().expect_err("a write is lost");
}
