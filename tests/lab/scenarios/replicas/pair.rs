//! A fixture with one DRBD disk on two machines, and methods that inject faults.

use std::collections::BTreeSet;

use gantry_lab::{Hardware, Machine, boot, form_cluster};

pub(super) const HEALTH_COMMAND: &str = "gantry instance list --no-headers -o disk_health web1";

/// The short timeouts make DRBD notice a failed link within seconds.
const OPTIONS: &str = "--enabled-disk-templates drbd,plain --enabled-hypervisors fake \
    -D 'drbd:net-custom=--ping-int=4 --ping-timeout=30 --connect-int=4'";

/// A cluster with the master `lab1` and the instance `web1` on `lab2` and `lab3`. Synchronous
/// writes to the device on the primary node simulate the guest's writes.
pub(super) struct ReplicaPair {
    machines: [Machine; 3],
    n_writes: u32,
}

/// Returns the other node that has a replica.
pub(super) fn peer(node: usize) -> usize {
    5 - node
}

impl ReplicaPair {
    pub(super) fn new() -> Self {
        let machines = boot(Hardware::Plain);
        machines.iter().for_each(Machine::create_volume_group);
        form_cluster(&machines, OPTIONS);
        // Automatic failover can only be enabled if some node has an OOB program. The replica nodes
        // have none, so no failover actually happens.
        machines[0].run("gantry node modify --node-parameters oob_program=/bin/true lab1");
        machines[0].add_guest("-t drbd -n lab2:lab3 -s 8M");
        Self { machines, n_writes: 0 }
    }

    pub(super) fn node(&self, node: usize) -> &Machine {
        &self.machines[node - 1]
    }

    pub(super) fn master(&self) -> &Machine {
        self.node(1)
    }

    pub(super) fn primary(&self) -> usize {
        let name = self.master().run("gantry instance list --no-headers -o pnode web1");
        name.text()[3..4].parse().expect("labN")
    }

    pub(super) fn set_fencing(&self, is_on: bool) {
        self.master().run(&format!(
            "gantry cluster modify --auto-failover {}",
            if is_on { "yes" } else { "no" }
        ));
        let count = "drbdsetup show | sed -n /resource-and-stonith/p | wc -l";
        self.node(self.primary()).wait_for(count, if is_on { "^1$" } else { "^0$" });
    }

    /// Writes the next block. Returns its number if the write completes in time.
    pub(super) fn write(&mut self, node: usize) -> Option<u32> {
        self.n_writes += 1;
        let number = self.n_writes;
        // Write in the background, because a suspended write cannot be interrupted.
        let script = format!(
            "{{ set +e; echo block-{number} | dd of=$(echo /dev/drbd[0-9]*) bs=512 seek={number} \
             conv=sync,nocreat,fsync oflag=direct; echo $? >/tmp/{number}; }} &>/dev/null &
             until [ -s /tmp/{number} ] || [ $SECONDS -gt 25 ]; do sleep 0.2; done
             cat /tmp/{number}"
        );
        let is_acknowledged = self.node(node).try_run(&script).text() == "0";
        println!("lab{node} writes block {number}: acknowledged={is_acknowledged}");
        is_acknowledged.then_some(number)
    }

    /// Returns the numbers of the blocks on the backing volume of the node's replica.
    pub(super) fn read_blocks(&self, node: usize) -> BTreeSet<u32> {
        let read = r"dd if=$(echo /dev/xenvg/*_data) bs=1M count=1 iflag=direct | tr -s '\0' '\n'";
        let output = self.node(node).run(read);
        output
            .text()
            .lines()
            .filter_map(|line| line.rsplit_once("block-")?.1.parse().ok())
            .collect()
    }

    pub(super) fn cut_replication(&self, node: usize) {
        self.node(node).run(&format!("ip route replace blackhole 198.51.100.{}", peer(node)));
    }

    /// Cuts the node off from its peer and from the master.
    pub(super) fn isolate(&self, node: usize) {
        self.node(node).run("ip link set xen-br0 down");
    }

    pub(super) fn reconnect(&self, node: usize) {
        self.node(node).run("ip link set xen-br0 up; ip route flush type blackhole");
    }

    /// Makes every access to the backing volume fail until the machine boots again.
    pub(super) fn kill_device(&self, node: usize) {
        self.node(node).run(r"dmsetup wipe_table -f $(dmsetup ls | grep -o '.*_data\b')");
    }

    pub(super) fn power_off(&mut self, node: usize) {
        println!("lab{node} loses its power");
        self.machines[node - 1].power_off();
    }

    pub(super) fn power_on(&mut self, node: usize) {
        self.machines[node - 1].power_on();
        // Fake guests are kept in a file, and would outlive the power cut.
        self.node(node).run("rm -r /var/lib/gantry/fake/guests");
        self.node(node).start_daemon();
    }

    pub(super) fn set_offline(&self, node: usize, is_offline: bool) {
        let value = if is_offline { "yes" } else { "no" };
        self.master().run(&format!("gantry node modify -f --offline {value} lab{node}"));
    }

    /// Waits until the master has a report from the node.
    pub(super) fn wait_for_node(&self, node: usize) {
        self.master()
            .wait_for(&format!("gantry node list --no-headers -o mtotal lab{node}"), "[0-9]");
    }
}
