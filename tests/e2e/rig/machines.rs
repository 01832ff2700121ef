//! Machines of their own, as far as the network goes: a namespace for each node, with an interface
//! that can be switched off, and one more with the switch between them.
//!
//! Nothing of it is seen outside: the namespaces have names of this process, and go with the value.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use super::place::Place;
use super::program::{Finished, Program};
use super::{is_root, say};

/// Where Debian has iproute2.
const IP: &str = "/usr/sbin/ip";

/// The port of every daemon; they differ by address.
const PORT: u16 = 1811;

/// The interface of a node in its namespace.
const INTERFACE: &str = "eth0";

/// Networks made by this process.
static NETWORKS: AtomicU32 = AtomicU32::new(0);

/// Nodes are counted from 1; 0 is the switch.
pub(crate) struct Machines {
    /// What their names begin with.
    prefix: String,
    n_nodes: usize,
    /// For the output of `ip`.
    place: Place,
}

impl Machines {
    pub(crate) fn made(n_nodes: usize) -> Self {
        assert!(is_root(), "network namespaces need root");
        assert!(Path::new(IP).exists(), "install the Debian package iproute2");
        let number = NETWORKS.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("gt{}-{number}-", std::process::id());
        let machines = Self { prefix, n_nodes, place: Place::new() };
        let switch = machines.name(0);
        machines.change(&["netns", "add", &switch]);
        machines.change(&["-n", &switch, "link", "add", "switch", "type", "bridge"]);
        machines.change(&["-n", &switch, "link", "set", "switch", "up"]);
        machines.change(&["-n", &switch, "address", "add", "10.77.0.254/24", "dev", "switch"]);
        (1..=n_nodes).for_each(|node| machines.plug_in(node));
        machines
    }

    fn plug_in(&self, node: usize) {
        let switch = self.name(0);
        let name = self.name(node);
        let port = format!("port{node}");
        let address = format!("10.77.0.{node}/24");
        self.change(&["netns", "add", &name]);
        let cable = ["link", "add", &port, "type", "veth", "peer", "name", INTERFACE];
        self.change(&[&["-n", &switch], &cable[..], &["netns", &name]].concat());
        self.change(&["-n", &switch, "link", "set", &port, "master", "switch", "up"]);
        self.change(&["-n", &name, "address", "add", &address, "dev", INTERFACE]);
        self.change(&["-n", &name, "link", "set", "lo", "up"]);
        self.mend(node);
    }

    /// Switches the interface of a node off: what it sends is refused by its own kernel.
    pub(crate) fn cut(&self, node: usize) {
        self.change(&["-n", &self.name(node), "link", "set", INTERFACE, "down"]);
    }

    /// Switches it on again.
    pub(crate) fn mend(&self, node: usize) {
        self.change(&["-n", &self.name(node), "link", "set", INTERFACE, "up"]);
    }

    /// Whether the machine of a node has an address.
    pub(crate) fn has_address(&self, node: usize, address: &str) -> bool {
        let shown = self.ip(&["-n", &self.name(node), "-o", "address", "show", "to", address]);
        !shown.success().trim().is_empty()
    }

    /// Where the daemon of a node listens.
    pub(super) fn address(&self, node: usize) -> String {
        assert!((1..=self.n_nodes).contains(&node), "node {node} has no machine");
        format!("10.77.0.{node}:{PORT}")
    }

    /// Where a daemon listens that is reached at this address.
    pub(super) fn endpoint_at(address: &str) -> String {
        format!("{address}:{PORT}")
    }

    /// What starts a program on the machine of a node, or beside them all: 0.
    pub(super) fn through(&self, node: usize) -> Vec<String> {
        [IP, "netns", "exec", &self.name(node)].map(str::to_owned).to_vec()
    }

    fn name(&self, node: usize) -> String {
        format!("{}{node}", self.prefix)
    }

    fn ip(&self, words: &[&str]) -> Finished {
        let words: Vec<_> = std::iter::once(&IP).chain(words).map(Into::into).collect();
        Program::start(&self.place, &words, &[], None).finish()
    }

    fn change(&self, words: &[&str]) {
        self.ip(words).success();
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for node in 0..=self.n_nodes {
            let name = self.name(node);
            if Path::new("/run/netns").join(&name).exists() {
                let gone = self.ip(&["netns", "delete", &name]);
                if !gone.is_success() {
                    say(&format!("network namespace {name} stays: {gone}"));
                }
            }
        }
    }
}
