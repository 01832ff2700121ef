//! Three voters with a guest on DRBD, and what surrounds them: a receiver of webhooks, and
//! management controllers.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use gantry_lab::{Hardware, Machine, boot, form_cluster, poll};

use super::rounds::{FIND_GUEST, RECEIVER, add_receiver};
use crate::drbd::{IN_SYNC_PATTERN, STATE_COMMAND};

/// Leaves a request for [`Site::serve_power_requests`], and waits until it is carried out.
const OOB_PROGRAM: &str = r#"#!/bin/sh
case $1 in
power-off) echo "$2" >/tmp/request; while [ -e /tmp/request ]; do sleep 0.2; done ;;
power-status) [ -e "/tmp/off-$2" ] && echo '{"powered": false}' || echo '{"powered": true}' ;;
esac"#;

/// The machines have no systemd. The containers do.
const SYSTEMCTL: &str = "#!/bin/sh\ncat /tmp/system-state";

/// Without it, `verify` warns that LVM scans the disks of guests, which is one more notification.
const LVM_FILTER: &str = r#"devices { global_filter = ["r|^/dev/drbd|"] }"#;

/// It runs on every machine, because any of them can be the master.
const START_RECEIVER: &str =
    "setsid -f socat TCP-LISTEN:8099,bind=127.0.0.1,fork EXEC:/srv/receiver >/dev/null 2>&1";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    Power,
    Watchdog,
}

pub(super) struct Site {
    pub(super) machines: [Machine; 3],
    method: Method,
    /// The index of the machine with the guest: 0 or 1. The other one has its replica.
    pub(super) primary: usize,
    n_boots: u32,
}

impl Site {
    pub(super) fn build(method: Method) -> Self {
        let machines: [Machine; 3] = boot(match method {
            Method::Power => Hardware::Plain,
            Method::Watchdog => Hardware::Watchdog,
        });
        for machine in &machines {
            machine.create_volume_group();
            machine.write("/etc/lvm/lvmlocal.conf", LVM_FILTER);
            machine.write("/srv/receiver", RECEIVER);
            machine.write("/srv/oob", OOB_PROGRAM);
            machine.write("/usr/bin/systemctl", SYSTEMCTL);
            machine
                .run("chmod +x /srv/{receiver,oob} /usr/bin/systemctl; touch /srv/messages; sync");
            machine.run(START_RECEIVER);
        }
        form_cluster(&machines, "--enabled-disk-templates drbd");
        let lab1 = &machines[0];
        lab1.add_guest("-t drbd -n lab1:lab2 -s 8M");
        lab1.run("gantry cluster modify --candidate-pool-size 3");
        let parameters = match method {
            Method::Power => "oob_program=/srv/oob",
            Method::Watchdog => "watchdog=yes",
        };
        lab1.run(&format!("gantry group modify --node-parameters {parameters} default"));
        lab1.run("gantry cluster modify --auto-failover yes");
        add_receiver(lab1, "127.0.0.1");
        let site = Self { machines, method, primary: 0, n_boots: 1 };
        site.wait_for_guest_boot();
        site.wait_until_protected();
        site
    }

    /// The machine that never fails.
    pub(super) fn observer(&self) -> &Machine {
        &self.machines[2]
    }

    /// A restart of the daemon loses the console line that this waits for.
    pub(super) fn wait_for_guest_boot(&self) {
        self.observer().wait_for_guest_boot(self.n_boots);
    }

    pub(super) fn wait_until_protected(&self) {
        let observer = self.observer();
        observer.wait_for("gantry cluster info", "^Voting nodes: lab1.*lab2.*lab3");
        self.machines[self.primary].wait_for(STATE_COMMAND, IN_SYNC_PATTERN);
        observer.wait_for("gantry instance list --no-headers -o disk_health", "^ok$");
        let column = format!("gantry node list --no-headers -o fencing lab{}", self.primary + 1);
        observer.wait_for(&column, "^(power|watchdog)$");
    }

    /// Waits until the guest runs on its other node. The old machine must be off by then.
    pub(super) fn wait_for_failover(&mut self) {
        let old = self.primary;
        let new = 1 - old;
        let has_moved = poll(
            || {
                self.serve_power_requests();
                self.machines[new].try_run(FIND_GUEST).succeeded()
            },
            |has_moved| *has_moved,
        );
        assert!(has_moved, "the guest has not failed over");
        assert!(!self.machines[old].is_running(), "the guest runs twice");
        self.primary = new;
    }

    /// Switches off the primary node if a master asks for that.
    fn serve_power_requests(&mut self) {
        if self.method != Method::Power {
            return;
        }
        let name = format!("lab{}.example", self.primary + 1);
        for asker in [1 - self.primary, 2] {
            let request = self.machines[asker].try_run("read -r node </tmp/request; echo $node");
            if request.succeeded() {
                request.assert_is(&name);
                self.machines[self.primary].power_off();
                self.machines[asker].run(&format!("touch /tmp/off-{name}; rm /tmp/request"));
            }
        }
    }

    /// Checks for longer than fencing takes that no machine is reset, switched off or fenced.
    pub(super) fn assert_nobody_is_fenced(&mut self) {
        let was_running = self.machines.each_mut().map(Machine::is_running);
        let seconds = if self.method == Method::Power { 35 } else { 75 };
        let end = Instant::now() + Duration::from_secs(seconds);
        let is_running = poll(
            || self.machines.each_mut().map(Machine::is_running),
            |is_running| *is_running != was_running || Instant::now() > end,
        );
        assert_eq!(is_running, was_running, "a machine was reset");
        for (machine, _) in self.machines.iter().zip(is_running).filter(|(_, is_up)| *is_up) {
            machine.run("test ! -e /tmp/request");
        }
        self.observer().run("gantry node list -o name,fencing").assert_lacks("fenced");
    }

    /// Boots the machine that had the guest, which has to boot again too.
    pub(super) fn power_on(&mut self, index: usize) {
        self.n_boots += 1;
        let machine = &mut self.machines[index];
        machine.power_on();
        machine.run(START_RECEIVER);
        // A fenced candidate finds the master only once it is online again.
        machine.launch_daemon();
        machine.wait_for("ss -lun", ":1811 ");
        for machine in &self.machines {
            machine.run("rm -f /tmp/off-*");
        }
    }

    /// The notifications so far, each as its id and body. Repeats count once.
    pub(super) fn messages(&self) -> BTreeSet<String> {
        let mut messages = BTreeSet::new();
        for machine in &self.machines {
            messages.extend(machine.try_run("cat /srv/messages").text().lines().map(str::to_owned));
        }
        messages
    }
}
