//! Debian's Ganeti in containers, under systemd.

use crate::cluster::POLICY;
use crate::container::{Container, Network};
use crate::shell::Shell;

const PACKAGES: &str = "systemd-sysv dbus cron iproute2 procps qemu-system-x86 qemu-utils nftables \
    ganeti ganeti-os-noop openssh-server iputils-arping iputils-ping fping";

/// A version of Ganeti, with the QEMU of the same Debian release.
#[derive(Clone, Copy)]
pub enum GanetiVersion {
    /// Debian 12, with QEMU 7.2.
    V3_0,
    /// Debian 13, with QEMU 10.0.
    V3_1,
}

/// A Ganeti cluster whose master IP is 192.0.2.100. It has the templates `sharedfile` and `file`,
/// and the OS `writer`. The package `gantry` is installed on its nodes.
pub struct GanetiCluster<const N: usize> {
    /// Node N is `labN.example` at 192.0.2.N. All are master candidates; the first is the master.
    pub nodes: [Container; N],
    /// What connects the nodes.
    pub network: Network,
}

impl<const N: usize> GanetiCluster<N> {
    /// Boots the nodes, and forms the cluster with Ganeti's commands.
    pub fn create(version: GanetiVersion) -> Self {
        let release = match version {
            GanetiVersion::V3_0 => "bookworm",
            GanetiVersion::V3_1 => "trixie",
        };
        let image = Shell::host().run(&format!("RELEASE={release} tests/lab/debian {PACKAGES}"));
        let network = Network::create();
        network.build_packages();
        let nodes = std::array::from_fn(|index| boot_node(&network, image.text(), index + 1));
        nodes[0].run(&format!(
            "gnt-cluster init --no-etc-hosts --no-ssh-init --master-netdev xen-br0 \
             --enabled-disk-templates sharedfile,file --shared-file-storage-dir /srv/shared/disks \
             --enabled-hypervisors kvm -B memory=32 {POLICY} -H kvm:kernel_path=,vhost_net=false,\
             kvm_path=/usr/bin/qemu-system-x86_64,migration_bandwidth=1000 c.example"
        ));
        for number in 2..=N {
            nodes[0].run(&format!("gnt-node add --no-ssh-key-check lab{number}.example"));
        }
        Self { nodes, network }
    }
}

fn boot_node(network: &Network, image: &str, number: usize) -> Container {
    let node = network.boot(image, &format!("lab{number}.example"));
    node.run(&format!("set -- {number}\n{}", include_str!("../ganeti/prepare-container")));
    node.copy_in("hv/guest/slow_writer.img", "/srv/slow_writer.img");
    node.run(include_str!("../ganeti/add-os"));
    node.run("dpkg --force-unsafe-io --install /srv/shared/gantry_*.deb");
    node
}

impl<const N: usize> Drop for GanetiCluster<N> {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            if std::thread::panicking() && node.is_running() {
                println!("{}", node.try_run("journalctl -u gantry -u ganeti -n 30").text());
            }
        }
    }
}
