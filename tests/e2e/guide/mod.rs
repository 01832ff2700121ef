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

use crate::rig::{Cluster, Finished, GANTRY, Program, path};

/// A shell for a cluster, with the `gnt-*` links in its `PATH` and "y" on its standard input.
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

    /// Runs a command that asks for confirmation and returns its output. Commands only ask on a
    /// terminal, which `script` provides.
    fn confirmed(&self, line: &str) -> String {
        self.ok(&format!("script --quiet --return --command '{line}' /dev/null"))
    }

    fn run_on(&self, node: usize, line: &str) -> Finished {
        let Cluster { place, .. } = &self.cluster;
        let env = [
            ("PATH", format!("{}:/usr/bin:/bin", path(&place.join("bin")))),
            ("GANTRY_STATE_DIR", path(&self.cluster.node(node).state_dir).to_owned()),
        ];
        let args = ["/bin/sh", "-c", line].map(OsString::from);
        Program::start(place, &args, &env, Some(&place.join("yes"))).finish()
    }

    /// Runs a command that must succeed, and returns its stdout.
    fn ok(&self, line: &str) -> String {
        self.run_on(1, line).success().trim_end().to_owned()
    }

    /// Runs a command that must fail, and returns its stderr.
    fn refused(&self, line: &str) -> String {
        self.run_on(1, line).failure(1).to_owned()
    }

    /// Lists these fields of all objects of a kind, one line per object.
    fn list(&self, noun: &str, fields: &str) -> String {
        self.ok(&format!("gnt-{noun} list --no-headers --separator=' ' -o {fields}"))
    }

    /// Starts `instance1` on node 1, with a disk that every node can reach.
    fn with_instance(cluster: Cluster) -> Self {
        let shell = Self::new(cluster);
        shell.ok("gnt-instance add -n node1 -o noop --no-install -t sharedfile -s 4M instance1");
        shell.ok("gnt-instance startup instance1");
        shell
    }
}
