//! Three voters in containers, with a guest on shared storage, management controllers and a
//! receiver of webhooks.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use gantry_lab::{Container, Network, POLICY, Shell, poll};
use tempfile::TempDir;

use super::controller::{Controller, PASSWORD};
use super::rounds::{FIND_GUEST, RECEIVER, add_receiver};

const PACKAGES: &str =
    "systemd dbus iproute2 procps qemu-system-x86 qemu-utils fence-agents ipmitool";

/// Well beyond the 16 seconds of silence after which a node is switched off.
const FENCING_TIME: Duration = Duration::from_secs(35);

pub(super) struct Rack {
    pub(super) nodes: [Container; 3],
    pub(super) controllers: [Controller; 3],
    /// The index of the node with the guest.
    pub(super) primary: usize,
    network: Network,
    receiver: TempDir,
}

impl Rack {
    pub(super) fn build() -> Self {
        // In the background, a missing program would only show as missing notifications.
        Shell::host().require_packages("socat");
        let image = Shell::host().run(&format!("tests/lab/debian {PACKAGES}"));
        let network = Network::create();
        let receiver = tempfile::tempdir().expect("a directory");
        let path = receiver.path().display();
        network.write(&format!("{path}/receiver"), RECEIVER);
        network.run(&format!(
            "cd {path}; chmod +x receiver; touch messages
             setsid -f socat TCP-LISTEN:8099,fork EXEC:./receiver"
        ));
        let rack = Self {
            nodes: [1, 2, 3]
                .map(|number| network.boot(image.text(), &format!("lab{number}.example"))),
            controllers: [1, 2, 3].map(|number| Controller::start(&network, number)),
            primary: 0,
            network,
            receiver,
        };
        for index in 0..rack.nodes.len() {
            rack.connect(index);
            rack.install(index);
        }
        let lab1 = &rack.nodes[0];
        lab1.copy_in("hv/guest/tiny.img", "/srv/tiny.img");
        lab1.run("truncate -s 1M /srv/tiny.img");
        lab1.add_guest("-t sharedfile -n lab1 -s 4M");
        lab1.run("gantry cluster modify --auto-failover yes");
        add_receiver(lab1, "192.0.2.254");
        rack.wait_until_protected(1);
        lab1.wait_for("gantry cluster verify --live", "").assert_lacks("WARNING");
        rack
    }

    fn connect(&self, index: usize) {
        let number = index + 1;
        self.controllers[index].attach(&self.nodes[index]);
        self.nodes[index].run(&format!(
            "ip link set eth0 address 52:54:00:00:00:0{number} up
             ip address add 192.0.2.{number}/24 dev eth0
             ip link add xen-br0 up type bridge"
        ));
    }

    fn install(&self, index: usize) {
        let node = &self.nodes[index];
        let name = format!("lab{}.example", index + 1);
        let program = std::env::var("GANTRY_LAB_PROGRAM").expect("`cargo xtask lab` sets it");
        node.copy_in(&program, "/root/gantry");
        node.run(
            "for n in 1 2 3; do echo 192.0.2.$n lab$n.example; done >/etc/hosts; ./gantry install",
        );
        if index == 0 {
            node.run(&format!(
                "gantry cluster init -B memory=32 {POLICY} --enabled-disk-templates sharedfile \
                 --shared-file-storage-dir /srv/shared c.example"
            ));
        } else {
            let added = self.nodes[0].run(&format!("gantry node add {name}"));
            node.run(&format!("gantry join {}", added.join_token()));
        }
        node.run(
            "echo /srv/shared >>/var/lib/gantry/file-storage-paths
             echo /srv >>/var/lib/gantry/image-paths
             systemctl enable --now gantry",
        );
        node.wait_for("gantry cluster getmaster", "^lab");
        self.nodes[0].run(&format!(
            "echo password={PASSWORD} | gantry node modify --fence-secrets-from - {name} \
             --node-parameters 'fence_agent=fence_ipmilan,fence_address={},fence_user=admin,\
             fence_options=lanplus=1 cipher=3'",
            self.controllers[index].address
        ));
    }

    pub(super) fn power_on(&mut self, index: usize) {
        self.nodes[index].power_on(&self.network);
        self.connect(index);
    }

    /// The guest counts its boots on its disk, which also reveals a start that no poll has seen.
    pub(super) fn wait_until_protected(&self, n_boots: usize) {
        let node = &self.nodes[self.primary];
        node.wait_for("gantry cluster info", "^Voting nodes: lab1.*lab2.*lab3");
        node.wait_for("gantry node list --no-headers -o fencing | xargs", "^power power power$");
        node.wait_for_guest_boot(n_boots as u32);
    }

    /// Waits until another node has a QEMU. The old node must be off by then.
    pub(super) fn wait_for_failover(&mut self) {
        let old = self.primary;
        self.wait_for_move();
        assert!(!self.nodes[old].is_running(), "the guest runs twice");
    }

    pub(super) fn wait_for_move(&mut self) {
        let has_guest = |index: &usize| {
            *index != self.primary && self.nodes[*index].try_run(FIND_GUEST).succeeded()
        };
        let hosts = poll(|| Vec::from_iter((0..3).filter(has_guest)), |hosts| !hosts.is_empty());
        assert_eq!(hosts.len(), 1, "the guest has moved to {hosts:?}");
        self.primary = hosts[0];
    }

    /// Checks for longer than fencing takes that it does not begin. A machine that is off already
    /// would get no request, so this also looks at the cluster.
    pub(super) fn assert_nobody_is_fenced(&self, observer: usize) {
        let end = Instant::now() + FENCING_TIME;
        poll(|| self.assert_no_power_request(), |()| Instant::now() > end);
        self.nodes[observer].run("gantry node list -o name,fencing").assert_lacks("fenced");
    }

    pub(super) fn assert_no_power_request(&self) {
        assert_eq!(self.controllers.each_ref().map(Controller::take_requests), [""; 3]);
    }

    /// The notifications so far, each as its id and body. Repeats count once.
    pub(super) fn messages(&self) -> BTreeSet<String> {
        let text = std::fs::read_to_string(self.receiver.path().join("messages"));
        text.expect("readable").lines().map(str::to_owned).collect()
    }
}

impl Drop for Rack {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            if std::thread::panicking() && node.is_running() {
                println!("{}", node.try_run("journalctl -u gantry -n 40").text());
            }
        }
    }
}
