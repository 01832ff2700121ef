//! Tests of `gantry launch` and `teardown` without root. The tiny guest has no ssh server, so each
//! launch ends at its last step; the lab's scenarios of the README go further.

use std::ffi::OsString;
use std::path::PathBuf;

use gantry_hv::test_guest::TINY_GUEST_IMAGE;

use crate::fixture::{
    Cluster, GANTRY, Output, Program, TestDir, eventually, is_root, path_str, require_qemu,
};

const NOBODY: u32 = 65_534;

/// A user with an empty home directory.
struct User {
    dir: TestDir,
    home: PathBuf,
}

impl User {
    fn new() -> Self {
        let dir = TestDir::new();
        let home = dir.join("home");
        std::fs::create_dir(&home).expect("a directory");
        std::fs::write(dir.join("tiny.img"), TINY_GUEST_IMAGE).expect("an image");
        if is_root() {
            for path in [dir.path(), &home] {
                std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).expect("root may");
            }
        }
        Self { dir, home }
    }

    /// The state directory is named, so that a cluster of this machine is never used.
    fn run(&self, line: &str) -> Output {
        let unprivileged = format!("setpriv --reuid={NOBODY} --regid={NOBODY} --clear-groups");
        let wrapper = unprivileged.split(' ').filter(|_| is_root());
        let argv: Vec<OsString> =
            wrapper.chain([GANTRY]).chain(line.split(' ')).map(OsString::from).collect();
        let env = [
            ("HOME", path_str(&self.home).to_owned()),
            ("GANTRY_STATE_DIR", path_str(&self.state_dir()).to_owned()),
        ];
        Program::start(&self.dir, &argv, &env, None).wait()
    }

    fn state_dir(&self) -> PathBuf {
        self.home.join("state")
    }

    /// Returns the messages of a launch whose guest runs, but never answers.
    fn launch(&self, name: &str) -> String {
        require_qemu();
        let image = self.dir.join("tiny.img");
        let options = "--timeout 0 --memory 32M --disk 4M";
        let output = self.run(&format!("launch {options} {} {name}", image.display()));
        let messages = output.failure(1);
        assert!(messages.contains("allowed no login"), "{output}");
        messages.to_owned()
    }

    fn kill_processes(&self) {
        eventually("the end of the daemon and the guests", || {
            let processes = self.dir.find_processes();
            for process in &processes {
                drop(process.kill());
            }
            processes.is_empty().then_some(())
        });
    }

    fn list_instances(&self) -> String {
        self.run("instance list --no-headers --separator=: -o name,status").success().to_owned()
    }
}

#[test]
fn a_mistyped_image_creates_no_cluster() {
    let user = User::new();
    let output = user.run("launch debian13 web1");
    assert!(output.failure(1).contains("choose one of almalinux-10"), "{output}");
    assert_eq!(user.home.read_dir().expect("it exists").count(), 0);
}

#[test]
fn a_cluster_that_is_down_is_not_replaced() {
    let cluster = Cluster::create();
    let state_dir = &cluster.node(1).state_dir;
    let identity = std::fs::read(state_dir.join("node.json")).expect("it is a node");
    let argv = [GANTRY, "launch", "debian-13", "web1", "--state-dir", path_str(state_dir)];
    let env = [("HOME", path_str(cluster.dir.path()).to_owned())];
    let output = Program::start(&cluster.dir, &argv.map(OsString::from), &env, None).wait();
    assert!(!output.is_success() && output.stderr.contains("daemon"), "{output}");
    assert_eq!(std::fs::read(state_dir.join("node.json")).expect("it is a node"), identity);
    assert_eq!(cluster.dir.find_processes(), []);
}

#[test]
#[ignore = "needs QEMU"]
fn a_repeated_launch_continues_after_a_reboot() {
    let user = User::new();
    assert!(user.launch("web1").contains("This machine has no cluster"));
    let uuid = user.run("instance list --no-headers -o uuid").stdout;
    user.kill_processes();

    let messages = user.launch("web1");
    assert!(!messages.contains("Copying"), "{messages}");
    assert_eq!(user.run("instance list --no-headers -o uuid").success(), uuid);
    assert_eq!(user.list_instances(), "web1:running\n");
}

#[test]
#[ignore = "needs QEMU"]
fn a_new_cluster_leaves_the_address_of_a_stopped_one_free() {
    let [first, second] = [User::new(), User::new()];
    first.launch("web1");
    first.kill_processes();
    second.launch("web2");
    first.launch("web1");
    assert_eq!(first.list_instances(), "web1:running\n");
}

#[test]
#[ignore = "needs QEMU"]
fn teardown_leaves_no_file_and_no_process() {
    let user = User::new();
    user.launch("web1");
    user.run("teardown --force").success();
    assert!(!user.state_dir().exists());
    assert!(!user.home.join(".local/share/gantry").exists());
    eventually("the end of all processes", || user.dir.find_processes().is_empty().then_some(()));
}

#[test]
#[ignore = "needs QEMU"]
fn teardown_keeps_a_clone_and_its_cluster() {
    let user = User::new();
    user.launch("web1");
    user.run("instance shutdown --timeout 0 web1").success();
    user.run("instance clone web1 copy").success();
    let output = user.run("teardown --force");
    assert!(output.success().contains("it also has: instance copy"), "{output}");
    assert!(user.list_instances().starts_with("copy:"));
    assert_eq!(user.list_instances().lines().count(), 1);
}

#[test]
#[ignore = "needs QEMU"]
fn launch_does_not_take_over_an_instance_that_it_has_not_made() {
    let user = User::new();
    user.launch("web1");
    user.run("instance add -t diskless --no-install --no-start -o noop other").success();
    let output = user.run(&format!("launch {} other", user.dir.join("tiny.img").display()));
    assert!(output.failure(1).contains("instance other already exists"), "{output}");
    assert!(user.list_instances().contains("other:ADMIN_down"));
}

#[test]
#[ignore = "needs QEMU"]
fn teardown_keeps_an_instance_with_another_disk() {
    let user = User::new();
    user.launch("web1");
    user.run("instance modify --disk add:size=1M web1").success();
    assert!(user.run("teardown --force").success().contains("it also has: instance web1, image"));
    assert_eq!(user.list_instances(), "web1:running\n");
}

#[test]
#[ignore = "needs QEMU"]
fn teardown_keeps_a_cluster_with_another_file_among_its_disks() {
    let user = User::new();
    user.launch("web1");
    let file = user.state_dir().join("file-storage/mine.qcow2");
    std::fs::write(&file, "data").expect("a file");
    assert!(user.run("teardown --force").success().contains("mine.qcow2"));
    assert!(file.exists());
}

#[test]
#[ignore = "needs QEMU"]
fn teardown_refuses_a_state_directory_that_is_damaged_or_not_the_original() {
    let user = User::new();
    user.launch("web1");
    user.kill_processes();
    let [state_dir, moved] = [user.state_dir(), user.home.join("moved")];
    std::fs::rename(&state_dir, &moved).expect("it exists");
    let output = user.run(&format!("teardown --force --state-dir {}", moved.display()));
    assert!(output.failure(1).contains("was copied or moved"), "{output}");

    std::fs::rename(&moved, &state_dir).expect("it exists");
    std::fs::remove_file(state_dir.join("node.json")).expect("it exists");
    assert!(!user.run("teardown --force").is_success());
    assert!(state_dir.join("file-storage/web1").exists());
}

#[test]
#[ignore = "needs QEMU"]
fn launch_begins_again_after_it_has_created_half_a_cluster() {
    let user = User::new();
    user.launch("web1");
    user.run("instance remove --force --shutdown-timeout 0 web1").success();
    user.kill_processes();
    let state_dir = user.state_dir();
    std::fs::rename(state_dir.join("launched"), state_dir.join("launching")).expect("it exists");
    std::fs::remove_file(state_dir.join("node.json")).expect("it exists");
    assert!(user.launch("web1").contains("This machine has no cluster"));
}
