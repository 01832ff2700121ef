//! The example commands of Ganeti's administrator's guide, typed into a shell on real daemons.
//!
//! The commands keep the guide's form. Where it has a placeholder, they use what this machine can
//! run: the OS `noop`, and `sharedfile` for disks that two nodes reach.
//!
//! Deliberately absent: examples that need LVM or DRBD, which `tests/lab` runs.

mod cluster;
mod instances;
mod networks;
mod nodes;

use std::ffi::OsString;

use crate::rig::{Cluster, Finished, GANTRY, Program, path};

/// A cluster with the links `gnt-*` in its path, and an operator who answers yes.
struct Shell {
    cluster: Cluster,
}

impl Shell {
    /// Instances use the fake hypervisor unless they name another.
    fn new(cluster: Cluster) -> Self {
        let links = cluster.place.join("bin");
        std::fs::create_dir(&links).expect("a directory");
        for noun in ["cluster", "group", "instance", "network", "node"] {
            std::os::unix::fs::symlink(GANTRY, links.join(format!("gnt-{noun}"))).expect("a link");
        }
        std::fs::write(cluster.place.join("yes"), "y\n").expect("the answer");
        let shell = Self { cluster };
        shell.ok("gnt-cluster modify --enabled-hypervisors fake,kvm");
        shell
    }

    /// The output of a command that asks first, which it does only on a terminal.
    fn confirmed(&self, line: &str) -> String {
        self.ok(&format!("script --quiet --return --command '{line}' /dev/null"))
    }

    fn run_on(&self, node: usize, line: &str) -> Finished {
        let Cluster { place, .. } = &self.cluster;
        let env = [
            ("PATH", format!("{}:/usr/bin:/bin", path(&place.join("bin")))),
            ("GANTRY_STATE_DIR", path(&self.cluster.node(node).state_dir).to_owned()),
        ];
        let words = ["/bin/sh", "-c", line].map(OsString::from);
        Program::start(place, &words, &env, Some(&place.join("yes"))).finish()
    }

    /// The output of a command that must succeed.
    fn ok(&self, line: &str) -> String {
        self.run_on(1, line).success().trim_end().to_owned()
    }

    /// The message of a command that must fail.
    fn refused(&self, line: &str) -> String {
        self.run_on(1, line).failure(1).to_owned()
    }

    /// Fields of all objects, one line for each.
    fn list(&self, noun: &str, fields: &str) -> String {
        self.ok(&format!("gnt-{noun} list --no-headers --separator=' ' -o {fields}"))
    }

    /// `instance1` runs on node 1, and every node reaches its disk.
    fn with_instance(cluster: Cluster) -> Self {
        let shell = Self::new(cluster);
        shell.ok("gnt-instance add -n node1 -o noop --no-install -t sharedfile -s 4M instance1");
        shell.ok("gnt-instance startup instance1");
        shell
    }
}
