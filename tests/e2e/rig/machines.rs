//! Network namespaces that act as separate machines: one for each node, with an interface that can
//! be set down, and one for the bridge that connects them.
//!
//! The host's network is not affected. The namespaces are named after this process and are deleted
//! on drop.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use super::place::TestDir;
use super::program::{Output, Program};
use super::{is_root, print_uncaptured};

/// The path of `ip` on Debian.
const IP: &str = "/usr/sbin/ip";

/// All daemons use this port, each on its own address.
const PORT: u16 = 1811;

/// The interface of a node in its namespace.
const INTERFACE: &str = "eth0";

/// The number of networks that this process has created.
static N_NETWORKS: AtomicU32 = AtomicU32::new(0);

/// A set of network namespaces. Nodes are numbered from 1; number 0 is the switch.
pub(crate) struct Machines {
    /// The prefix of the namespace names.
    prefix: String,
    n_nodes: usize,
    /// Holds the output files of `ip`.
    dir: TestDir,
}

impl Machines {
    pub(crate) fn create(n_nodes: usize) -> Self {
        assert!(is_root(), "network namespaces need root");
        assert!(Path::new(IP).exists(), "install the Debian package iproute2");
        let number = N_NETWORKS.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("gt{}-{number}-", std::process::id());
        let machines = Self { prefix, n_nodes, dir: TestDir::new() };
        let switch = machines.name(0);
        machines.run_ip(&["netns", "add", &switch]);
        machines.run_ip(&["-n", &switch, "link", "add", "switch", "type", "bridge"]);
        machines.run_ip(&["-n", &switch, "link", "set", "switch", "up"]);
        machines.run_ip(&["-n", &switch, "address", "add", "10.77.0.254/24", "dev", "switch"]);
        for node in 1..=n_nodes {
            machines.add_node(node);
        }
        machines
    }

    fn add_node(&self, node: usize) {
        let switch = self.name(0);
        let name = self.name(node);
        let port = format!("port{node}");
        let address = format!("10.77.0.{node}/24");
        self.run_ip(&["netns", "add", &name]);
        let veth = ["link", "add", &port, "type", "veth", "peer", "name", INTERFACE];
        self.run_ip(&[&["-n", &switch], &veth[..], &["netns", &name]].concat());
        self.run_ip(&["-n", &switch, "link", "set", &port, "master", "switch", "up"]);
        self.run_ip(&["-n", &name, "address", "add", &address, "dev", INTERFACE]);
        self.run_ip(&["-n", &name, "link", "set", "lo", "up"]);
        self.connect(node);
    }

    /// Sets the interface of a node down, so that its own kernel rejects what it sends.
    pub(crate) fn disconnect(&self, node: usize) {
        self.run_ip(&["-n", &self.name(node), "link", "set", INTERFACE, "down"]);
    }

    /// Sets the interface of a node up.
    pub(crate) fn connect(&self, node: usize) {
        self.run_ip(&["-n", &self.name(node), "link", "set", INTERFACE, "up"]);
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
    pub(super) fn netns_wrapper(&self, node: usize) -> Vec<String> {
        [IP, "netns", "exec", &self.name(node)].map(str::to_owned).to_vec()
    }

    fn name(&self, node: usize) -> String {
        format!("{}{node}", self.prefix)
    }

    fn ip(&self, args: &[&str]) -> Output {
        let args: Vec<_> = std::iter::once(&IP).chain(args).map(Into::into).collect();
        Program::start(&self.dir, &args, &[], None).wait()
    }

    fn run_ip(&self, args: &[&str]) {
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
                    print_uncaptured(&format!(
                        "network namespace {name} was not deleted: {output}"
                    ));
                }
            }
        }
    }
}
