//! Runs the example commands of Ganeti's administrator's guide in a shell against real daemons.
//!
//! The commands keep the guide's form. Placeholders are replaced with values that work on any
//! machine: the OS `noop`, and `sharedfile` for disks that two nodes need. The examples that need
//! LVM or DRBD run in `tests/lab`.

mod cluster;
mod instances;
mod networks;
mod nodes;

use std::ffi::OsString;

use crate::fixture::{Cluster, GANTRY, Output, Program, path_str};

/// A shell for a cluster, with the `gnt-*` links in its `PATH` and "y" on its standard input.
struct Shell {
    cluster: Cluster,
}

impl Shell {
    /// Instances use the fake hypervisor unless they name another.
    fn new(cluster: Cluster) -> Self {
        let links = cluster.dir.join("bin");
        std::fs::create_dir(&links).expect("a directory");
        for noun in ["cluster", "group", "instance", "network", "node"] {
            std::os::unix::fs::symlink(GANTRY, links.join(format!("gnt-{noun}"))).expect("a link");
        }
        std::fs::write(cluster.dir.join("yes"), "y\n").expect("the answer");
        let shell = Self { cluster };
        shell.run_ok("gnt-cluster modify --enabled-hypervisors fake,kvm");
        shell
    }

    /// Runs a command that asks for confirmation and returns its output. Commands only ask on a
    /// terminal, which `script` provides.
    fn run_confirmed(&self, line: &str) -> String {
        self.run_ok(&format!("script --quiet --return --command '{line}' /dev/null"))
    }

    fn run_on(&self, node: usize, line: &str) -> Output {
        let Cluster { dir, .. } = &self.cluster;
        let env = [
            ("PATH", format!("{}:/usr/bin:/bin", path_str(&dir.join("bin")))),
            ("GANTRY_STATE_DIR", path_str(&self.cluster.node(node).state_dir).to_owned()),
        ];
        let args = ["/bin/sh", "-c", line].map(OsString::from);
        Program::start(dir, &args, &env, Some(&dir.join("yes"))).wait()
    }

    /// Runs a command that must succeed, and returns its stdout.
    fn run_ok(&self, line: &str) -> String {
        self.run_on(1, line).success().trim_end().to_owned()
    }

    /// Runs a command that must fail, and returns its stderr.
    fn run_failing(&self, line: &str) -> String {
        self.run_on(1, line).failure(1).to_owned()
    }

    /// Lists these fields of all objects of a kind, one line per object.
    fn list(&self, noun: &str, fields: &str) -> String {
        self.run_ok(&format!("gnt-{noun} list --no-headers --separator=' ' -o {fields}"))
    }

    /// Starts `instance1` on node 1, with a disk that every node can reach.
    fn with_instance(cluster: Cluster) -> Self {
        let shell = Self::new(cluster);
        shell
            .run_ok("gnt-instance add -n node1 -o noop --no-install -t sharedfile -s 4M instance1");
        shell.run_ok("gnt-instance startup instance1");
        shell
    }
}
