//! Runs `gantry_lab::sequences` on three daemons with real QEMU and files. The lab scenario
//! `sequences` runs them on thin volumes and DRBD.

use gantry_lab::Shell;
use gantry_lab::sequences::{Shells, Site, check_sequences, is_known_opcode};
use gantry_model::opcodes::OpCode;

use crate::fixture::{Cluster, GANTRY, Machines, eventually, path_str, require_qemu};

struct Daemons {
    cluster: Cluster,
    /// All nodes see the same files, so they need only one.
    shell: Shell,
}

impl Daemons {
    fn start() -> Self {
        require_qemu();
        let machines = Machines::create(3);
        machines.add_bridges("br9");
        let cluster = Cluster::with_nodes_on(machines, 3);
        cluster.write_guest_image();
        let bin = cluster.dir.join("bin");
        std::fs::create_dir(&bin).expect("created");
        std::os::unix::fs::symlink(GANTRY, bin.join("gantry")).expect("linked");
        let path = format!("PATH={}:/usr/bin:/bin", bin.display());
        let state_dir = format!("GANTRY_STATE_DIR={}", cluster.node(1).state_dir.display());
        let shell = Shell::new("node1", &["env", &path, &state_dir, "bash", "-c"]);
        Self { cluster, shell }
    }
}

impl Shells for Daemons {
    fn shell(&self, _node: usize) -> &Shell {
        &self.shell
    }

    fn directory(&self) -> String {
        path_str(self.cluster.dir.path()).to_owned()
    }
}

impl Site for Daemons {
    fn node_name(&self, node: usize) -> String {
        self.cluster.node(node).name.clone()
    }

    fn templates(&self) -> &'static [&'static str] {
        &["file", "sharedfile"]
    }

    fn crash_daemon(&mut self, node: usize) {
        self.cluster.kill(node);
        self.power_on(node);
    }

    fn power_off(&mut self, node: usize) {
        self.cluster.kill(node);
        eventually("the guests are gone", || {
            let guests = self.cluster.find_qemu_processes(node);
            for guest in &guests {
                guest.kill().expect("our guest");
            }
            guests.is_empty().then_some(())
        });
    }

    fn power_on(&mut self, node: usize) {
        self.cluster.start(node);
    }

    fn list_storage(&self) -> Vec<String> {
        let directories = [self.cluster.disk_dir(), self.cluster.shared_disk_dir()];
        let [local, shared] = directories.each_ref().map(|directory| path_str(directory));
        let files = self.shell.run(&format!("find {local} {shared} -mindepth 2 -type f"));
        files.text().lines().map(str::to_owned).collect()
    }
}

#[test]
#[ignore = "needs QEMU, iproute2 and root"]
fn random_commands_leave_the_cluster_as_the_model_says() {
    check_sequences(Daemons::start, 1, 40);
}

#[test]
fn the_sequences_know_every_opcode() {
    let unknown: Vec<_> = OpCode::ALL.iter().filter(|(id, _)| !is_known_opcode(id)).collect();
    assert!(unknown.is_empty(), "add these to tests/lab/src/sequences: {unknown:?}");
}
