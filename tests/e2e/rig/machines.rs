//! Network namespaces that act as separate machines: one for each node, with an interface that can
//! be set down, and one for the bridge that connects them.
//!
//! The host's network is not affected. The namespaces are named after this process and are deleted
//! on drop.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use super::place::Place;
use super::program::{Finished, Program};
use super::{is_root, say};

/// The path of `ip` on Debian.
const IP: &str = "/usr/sbin/ip";

/// All daemons use this port, each on its own address.
const PORT: u16 = 1811;

/// The interface of a node in its namespace.
const INTERFACE: &str = "eth0";

/// The number of networks that this process has created.
static NETWORKS: AtomicU32 = AtomicU32::new(0);

/// A set of network namespaces. Nodes are numbered from 1; number 0 is the switch.
pub(crate) struct Machines {
    /// The prefix of the namespace names.
    prefix: String,
    n_nodes: usize,
    /// Holds the output files of `ip`.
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
        for node in 1..=n_nodes {
            machines.plug_in(node);
        }
        machines
    }

    fn plug_in(&self, node: usize) {
        let switch = self.name(0);
        let name = self.name(node);
        let port = format!("port{node}");
        let address = format!("10.77.0.{node}/24");
        self.change(&["netns", "add", &name]);
        let veth = ["link", "add", &port, "type", "veth", "peer", "name", INTERFACE];
        self.change(&[&["-n", &switch], &veth[..], &["netns", &name]].concat());
        self.change(&["-n", &switch, "link", "set", &port, "master", "switch", "up"]);
        self.change(&["-n", &name, "address", "add", &address, "dev", INTERFACE]);
        self.change(&["-n", &name, "link", "set", "lo", "up"]);
        self.mend(node);
    }

    /// Sets the interface of a node down, so that its own kernel rejects what it sends.
    pub(crate) fn cut(&self, node: usize) {
        self.change(&["-n", &self.name(node), "link", "set", INTERFACE, "down"]);
    }

    /// Sets the interface of a node up.
    pub(crate) fn mend(&self, node: usize) {
        self.change(&["-n", &self.name(node), "link", "set", INTERFACE, "up"]);
    }

    /// Whether the namespace of a node has this IP address.
    pub(crate) fn has_address(&self, node: usize, address: &str) -> bool {
        let output = self.ip(&["-n", &self.name(node), "-o", "address", "show", "to", address]);
        !output.success().trim().is_empty()
    }

    /// The endpoint on which the daemon of a node listens.
    pub(super) fn address(&self, node: usize) -> String {
        assert!((1..=self.n_nodes).contains(&node), "node {node} has no machine");
        format!("10.77.0.{node}:{PORT}")
    }

    /// The endpoint of the daemon at this IP address.
    pub(super) fn endpoint_at(address: &str) -> String {
        format!("{address}:{PORT}")
    }

    /// The command prefix that runs a program in the namespace of a node, or of the switch for 0.
    pub(super) fn through(&self, node: usize) -> Vec<String> {
        [IP, "netns", "exec", &self.name(node)].map(str::to_owned).to_vec()
    }

    fn name(&self, node: usize) -> String {
        format!("{}{node}", self.prefix)
    }

    fn ip(&self, args: &[&str]) -> Finished {
        let args: Vec<_> = std::iter::once(&IP).chain(args).map(Into::into).collect();
        Program::start(&self.place, &args, &[], None).finish()
    }

    fn change(&self, args: &[&str]) {
        self.ip(args).success();
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for node in 0..=self.n_nodes {
            let name = self.name(node);
            if Path::new("/run/netns").join(&name).exists() {
                let output = self.ip(&["netns", "delete", &name]);
                if !output.is_success() {
                    say(&format!("network namespace {name} was not deleted: {output}"));
                }
            }
        }
    }
}
