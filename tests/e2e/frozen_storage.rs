//! Tests a node whose shared directory hangs in uninterruptible system calls.

use std::ffi::OsString;

use crate::fixture::{Cluster, Output, Program, eventually, path_str};

/// A file system on a loop device, mounted at the cluster's shared directory. Dropping it thaws and
/// unmounts it, because a process that waits for a frozen file system cannot be killed.
struct SharedFileSystem<'a> {
    cluster: &'a Cluster,
}

impl<'a> SharedFileSystem<'a> {
    fn mount(cluster: &'a Cluster) -> Self {
        let image = cluster.dir.join("shared.img");
        let image = path_str(&image);
        let file_system = Self { cluster };
        // The new file system gets a copy of the directory, with the cluster's marker.
        file_system.run(&format!("truncate --size 64M {image}")).success();
        file_system.run(&format!("mkfs.ext4 -q -d DIRECTORY {image}")).success();
        file_system.run(&format!("mount -o loop {image} DIRECTORY")).success();
        file_system
    }

    fn freeze(&self) {
        // Without the mount, this would freeze the file system of the machine that runs the test.
        self.run("mountpoint DIRECTORY").success();
        self.run("fsfreeze --freeze DIRECTORY").success();
    }

    /// Runs a command line, with the shared directory for the word `DIRECTORY`.
    fn run(&self, line: &str) -> Output {
        let line = line.replace("DIRECTORY", path_str(&self.cluster.shared_disk_dir()));
        let argv: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        Program::start(&self.cluster.dir, &argv, &[], None).wait()
    }
}

impl Drop for SharedFileSystem<'_> {
    fn drop(&mut self) {
        // These fail if the file system is not frozen, or was never mounted.
        if self.run("mountpoint DIRECTORY").is_success() {
            self.run("fsfreeze --unfreeze DIRECTORY");
            self.run("umount --lazy DIRECTORY");
        }
    }
}

#[test]
#[ignore = "needs root and loop devices"]
fn file_disks_work_while_the_shared_directory_is_frozen() {
    let cluster = Cluster::with_one_node();
    let shared = SharedFileSystem::mount(&cluster);
    let add = |template: &str, name: &str| {
        let options = "-s 4M -H fake -n node1.t --no-nics -o noop --no-install";
        cluster.run_line(&format!("instance add -t {template} {options} {name}"));
    };
    let verify = || cluster.gantry(&["cluster", "verify"]).stdout;
    add("sharedfile", "frozen.t");
    cluster.run_line("instance shutdown --timeout 0 frozen.t");

    shared.freeze();
    let mut grow = cluster.spawn(1, &["instance", "grow-disk", "frozen.t", "0", "4M"]);
    eventually("the job has begun", || {
        (grow.stdout() + &grow.stderr()).contains("growing disk 0").then_some(())
    });
    add("file", "web1.t");
    let findings = eventually("verify names the backend", || {
        Some(verify()).filter(|text| text.contains("node1.t: storage sharedfile does not answer"))
    });
    assert!(!findings.contains("storage file does not answer"), "{findings}");
    cluster.run_line("instance shutdown --timeout 0 web1.t");
    cluster.run_line("instance startup web1.t");
    add("file", "web2.t");
    assert_eq!(cluster.list_instances().len(), 3);
    assert!(grow.try_wait().is_none(), "the job has ended although its disk may still grow");

    shared.run("fsfreeze --unfreeze DIRECTORY").success();
    grow.wait().success();
    eventually("the finding is gone", || (!verify().contains("does not answer")).then_some(()));
    cluster.run_line("instance startup frozen.t");
}
