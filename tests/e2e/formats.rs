//! This build must read the files that each release has written, and must not touch newer ones.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use gantry_daemon::StateDir;
use gantry_node::journal::Journal;
use serde_json::Value;

use crate::backup::{disk_path, read_disk};
use crate::fixture::{Cluster, LaunchOptions, Program, TestDir, path_str, require_qemu};
use crate::repository::add_repository;

const SAMPLES_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/samples");

/// The disk of the sample's backup has this text at this offset.
const DISK_TEXT: &[u8] = b"written before the second backup";
const DISK_TEXT_OFFSET: usize = 100_000;

fn run_tar(dir: &TestDir, arguments: &[&str]) {
    let words: Vec<OsString> =
        [&["/bin/tar"], arguments].concat().into_iter().map(Into::into).collect();
    Program::start(dir, &words, &[], None).wait().success();
}

/// Unpacks the files of each release into a directory of its own, and returns those.
fn unpack_releases(dir: &TestDir) -> Vec<PathBuf> {
    let mut unpacked = Vec::new();
    for release in fs::read_dir(SAMPLES_DIR).expect("the samples").flatten() {
        if release.path().is_dir() {
            let target = dir.path().join(release.file_name());
            fs::create_dir(&target).expect("created");
            let archive = release.path().join("files.tar.gz");
            run_tar(dir, &["--no-same-owner", "-xf", path_str(&archive), "-C", path_str(&target)]);
            unpacked.push(target);
        }
    }
    assert!(!unpacked.is_empty());
    unpacked
}

fn assert_is_the_sample(configuration: &str) {
    let configuration: Value = serde_json::from_str(configuration).expect("JSON");
    let instances = configuration["instances"].as_object().expect("instances");
    assert_eq!(Vec::from_iter(instances.keys()), ["db1.t", "web1.t"]);
    assert_eq!(instances["db1.t"]["tags"][0], "after-the-snapshot");
    assert_eq!(configuration["networks"]["lan"]["subnet"], "192.0.2.0/24");
}

#[test]
fn the_log_and_the_snapshot_of_each_release_give_their_state() {
    let cluster = Cluster::create();
    for release in unpack_releases(&cluster.dir) {
        let state_dir = release.join("n1");
        let read =
            ["state", "sanitize", "--no-randomization", "-", "--state-dir", path_str(&state_dir)];
        assert_is_the_sample(cluster.run(&read).success());
    }
}

#[test]
fn the_exported_state_of_each_release_is_read() {
    let cluster = Cluster::create();
    for release in unpack_releases(&cluster.dir) {
        let file = release.join("state.export");
        let read = ["state", "sanitize", "--no-randomization", "-", "--path", path_str(&file)];
        assert_is_the_sample(cluster.run(&read).success());
    }
}

#[test]
fn the_journal_of_each_release_has_its_start_and_its_open_intent() {
    let dir = TestDir::new();
    for release in unpack_releases(&dir) {
        let journal = Journal::open(&StateDir::new(release.join("n1")).journal()).expect("opens");
        assert!(!journal.last_starts().expect("readable").is_empty());
        assert_eq!(journal.list_open_intents().expect("readable").len(), 1);
    }
}

#[test]
fn the_backups_of_each_release_are_restored() {
    let cluster = Cluster::with_one_node();
    for release in unpack_releases(&cluster.dir) {
        add_repository(&cluster, "old", &release.join("main"));
        cluster.run_line("backup verify");
        cluster.run_line("backup restore -t file -n node1.t --no-start db1.t");
        assert!(read_disk(&cluster, "db1.t")[DISK_TEXT_OFFSET..].starts_with(DISK_TEXT));
        cluster.run_line("instance remove -f db1.t");
        cluster.run_line("repository remove -f old");
    }
}

fn read_tree(directory: &Path, files: &mut BTreeMap<PathBuf, Vec<u8>>) {
    for path in fs::read_dir(directory).expect("a directory").flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            read_tree(&path, files);
        } else if path.is_file() {
            files.insert(path.clone(), fs::read(path).expect("readable"));
        }
    }
}

#[test]
fn a_daemon_refuses_the_directory_of_a_newer_release_and_leaves_it_as_it_is() {
    for (file, old, new, reason) in [
        ("node.json", "\"version\": 1", "\"version\": 2", "a newer release"),
        ("log/level", "1", "2", "the log is at 2"),
    ] {
        let mut cluster = Cluster::with_one_node();
        cluster.stop(1);
        let state_dir = cluster.node(1).state_dir.clone();
        let text = fs::read_to_string(state_dir.join(file)).expect("readable");
        assert!(text.contains(old), "{text}");
        fs::write(state_dir.join(file), text.replace(old, new)).expect("written");
        let [mut before, mut after] = [BTreeMap::new(), BTreeMap::new()];
        read_tree(&state_dir, &mut before);

        let output = cluster.launch(1, &LaunchOptions::default()).wait();

        assert!(!output.is_success() && output.to_string().contains(reason), "{output}");
        read_tree(&state_dir, &mut after);
        if file.starts_with("log/") {
            // The journal is read before the log, and redb rewrites a file that it only opens.
            let journal = StateDir::new(&state_dir).journal();
            before.remove(&journal);
            after.remove(&journal);
        }
        let changed =
            before.keys().chain(after.keys()).filter(|path| before.get(*path) != after.get(*path));
        assert_eq!(Vec::from_iter(changed), Vec::<&PathBuf>::new(), "with a newer {file}");
    }
}

/// `tests/samples/README.md` says when to run this with `GANTRY_WRITE_SAMPLES=1`.
#[test]
#[ignore = "needs QEMU"]
fn this_version_can_write_samples_of_its_files() {
    require_qemu();
    let mut cluster = Cluster::with_voters(3);
    add_repository(&cluster, "main", &cluster.dir.join("main"));
    cluster.run_line("network add --network 192.0.2.0/24 lan");
    cluster.run_line(
        "instance add -t file -n node1.t -s 4M --no-install --no-nics -H fake -o noop db1.t",
    );
    cluster.run_line("backup create db1.t");
    let disk = fs::File::options().write(true).open(disk_path(&cluster, "db1.t"));
    disk.and_then(|disk| disk.write_all_at(DISK_TEXT, DISK_TEXT_OFFSET as u64)).expect("written");
    cluster.run_line("backup create db1.t");
    cluster.run_line("job archive 1 2");

    // A recovery writes a snapshot, which otherwise takes 20,000 entries.
    for node in [1, 2, 3] {
        cluster.kill(node);
    }
    cluster.gantry_on(1, &["state", "recover", "--yes-do-it"]).success();
    cluster.start(1);
    cluster.add_instance("web1.t", &[]).success();
    cluster.run_line("instance snapshot db1.t first");
    cluster.run_line("instance add-tags db1.t after-the-snapshot");
    cluster.run_line(&format!("state export {}", path_str(&cluster.dir.join("state.export"))));

    // The crash leaves an open intent in the journal, and a job with its plan in the log.
    cluster.stop(1);
    cluster.start_with(1, &LaunchOptions::crash_at("disk.grow", "after-intent"));
    cluster.run_line("instance grow-disk --submit db1.t 0 1M");
    cluster.wait_for_exit(1);

    let mut target = cluster.dir.join("samples");
    if std::env::var_os("GANTRY_WRITE_SAMPLES").is_some() {
        target = Path::new(SAMPLES_DIR).join(env!("CARGO_PKG_VERSION"));
    }
    fs::create_dir_all(target.join("kvm")).expect("created");
    let guests = fs::read_dir(cluster.node(1).state_dir.join("run/kvm")).expect("a directory");
    let guest = guests.flatten().next().expect("a guest").path();
    for file in ["spec", "process"] {
        fs::copy(guest.join(file), target.join("kvm").join(file)).expect("copied");
    }
    let archive = target.join("files.tar.gz");
    let files = ["n1/node.json", "n1/log", "n1/agent.redb", "main", "main.key", "state.export"];
    let options =
        ["--owner=0", "--group=0", "-czf", path_str(&archive), "-C", path_str(cluster.dir.path())];
    run_tar(&cluster.dir, &[&options[..], &files].concat());
}
