//! Rounds of faults under a guest that checks its writes.

use gantry_lab::{Machine, number_from_env};

use super::{VERIFY, Writer, add_writer};

/// One round. The guest runs on the second machine before and after it.
pub(super) type Fault = fn(&mut Site);

/// Two nodes with one guest. The first is the master, and serves any shared storage.
pub(super) struct Site {
    pub(super) lab1: Machine,
    pub(super) lab2: Machine,
    pub(super) writer: Writer,
    /// What a machine does after a boot to find its storage.
    connect_storage: fn(&Machine),
}

impl Site {
    /// Adds the guest to a cluster, on its default disk template.
    pub(super) fn new([lab1, lab2]: [Machine; 2], connect_storage: fn(&Machine)) -> Self {
        add_writer(&lab1, "-n lab2");
        Self { lab1, lab2, writer: Writer::default(), connect_storage }
    }

    /// Runs 20 rounds, or as many as `ROUNDS` says, and removes the guest.
    pub(super) fn run(mut self, faults: &[Fault]) {
        for (round, fault) in (1..=number_from_env("ROUNDS", 20)).zip(faults.iter().cycle()) {
            println!("=== round {round}");
            self.assert_guest_writes();
            fault(&mut self);
        }
        self.writer.assert_nothing_is_lost(&self.lab1);
        self.lab1.remove_guest();
        self.lab1.run(VERIFY).assert_lacks("is unknown");
    }

    #[track_caller]
    pub(super) fn assert_guest_writes(&mut self) {
        self.writer.assert_continues(&self.lab1);
    }

    #[track_caller]
    pub(super) fn assert_guest_boots(&mut self) {
        self.writer.assert_boots(&self.lab1);
    }

    #[track_caller]
    pub(super) fn set_offline(&self, value: &str) {
        self.lab1.run(&format!("gantry node modify -f --offline {value} lab2"));
    }

    pub(super) fn power_on(&mut self) {
        self.lab2.power_on();
        (self.connect_storage)(&self.lab2);
        self.lab2.start_daemon();
    }

    #[track_caller]
    pub(super) fn migrate_to(&mut self, node: &str) {
        self.lab1.run(&format!("gantry instance migrate -f -n {node} web1"));
        self.assert_guest_writes();
    }

    /// For shared storage.
    pub(super) fn migrate_there_and_back(&mut self) {
        self.migrate_to("lab1");
        self.migrate_to("lab2");
    }

    /// For local storage.
    pub(super) fn move_there_and_back(&mut self) {
        for node in ["lab1", "lab2"] {
            self.lab1.run(&format!("gantry instance move -f --live -n {node} web1"));
        }
    }

    /// For shared storage.
    pub(super) fn cut_power_and_fail_over(&mut self) {
        self.lab2.power_off();
        self.set_offline("yes");
        self.lab1.run("gantry instance failover -f -n lab1 web1");
        self.assert_guest_boots();
        self.power_on();
        self.set_offline("no");
        self.migrate_to("lab2");
    }

    /// For local storage.
    pub(super) fn cut_power_and_restart(&mut self) {
        self.lab2.power_off();
        self.power_on();
        self.lab1.run("gantry instance startup web1");
        self.assert_guest_boots();
    }

    /// Stops the guest's machine while its disk grows, and the other node uses the storage.
    pub(super) fn freeze_machine(&mut self) {
        let growth = self.lab1.submit("gantry instance grow-disk web1 0 4M");
        self.lab2.freeze();
        let add = "gantry instance add --no-nics --no-install --no-start -s 4M -n lab1 other";
        let addition = self.lab1.submit(add);
        self.lab1.run("gantry debug delay 5");
        self.lab2.thaw();
        // A job that has not yet heard from the node is refused, before it changes anything.
        let grown = self.lab1.try_run(&format!("gantry job watch {growth}"));
        if !grown.succeeded() {
            grown.assert_matches("(?s)prerequisites not met.*lab2.example does not answer");
        }
        self.lab1.run(&format!("gantry job watch {addition}"));
        self.lab1.run("gantry instance remove -f other");
    }
}
