//! A Linux guest that keeps writing its hardware inventory to its disk.

use gantry_lab::{LINUX, Output, Sandbox};

const READ_INVENTORY: &str = r"head -c 512 */web1/*disk0 | tr -d '\0'";

const MODULES: &str =
    "virtio_console virtio_balloon virtio_net efivarfs tpm_tis virtio_scsi sr_mod virtio-rng";

/// The instance `web1`, which runs `tests/lab/guest-init/inventory`.
pub(crate) struct Guest<'a> {
    pub(crate) lab: &'a Sandbox,
    /// The id of its first boot.
    pub(crate) boot_id: String,
}

impl<'a> Guest<'a> {
    pub(crate) fn boot(lab: &'a Sandbox, hvparams: &str, options: &str) -> Self {
        lab.build_linux("inventory", MODULES);
        lab.run(&format!(
            "gantry instance add --no-install -s 8M -H kvm:{hvparams},{LINUX} {options} web1"
        ));
        lab.run("gantry instance startup web1");
        Self { lab, boot_id: read_value(lab, "boot") }
    }

    /// Waits until the inventory matches a regular expression.
    #[track_caller]
    pub(crate) fn wait_for(&self, pattern: &str) {
        self.lab.wait_for(READ_INVENTORY, pattern);
    }

    #[track_caller]
    pub(crate) fn wait_for_reboot(&self) {
        self.lab.wait_for(&format!("{READ_INVENTORY} | grep -v boot={}", self.boot_id), "^boot=");
    }

    pub(crate) fn number(&self, key: &str) -> i64 {
        read_value(self.lab, key).parse().expect("a number")
    }

    #[track_caller]
    pub(crate) fn modify(&self, options: &str) -> Output {
        self.lab.run(&format!("gantry instance modify -f {options} web1"))
    }

    #[track_caller]
    pub(crate) fn migrate(&self, node: &str, options: &str) {
        self.lab.run(&format!("gantry instance migrate -f -n {node} {options} web1"));
        self.assert_runs_on(node);
    }

    /// Asserts that the guest still writes, on this node alone, and has never rebooted.
    #[track_caller]
    pub(crate) fn assert_runs_on(&self, node: &str) {
        let before = self.lab.run(READ_INVENTORY);
        let after =
            self.lab.wait_for(&format!("{READ_INVENTORY} | grep -vxF '{}'", before.text()), ".");
        after.assert_matches(&format!("^boot={} ", self.boot_id));
        self.lab.assert_only_qemu_is_on(node);
    }
}

fn read_value(lab: &Sandbox, key: &str) -> String {
    lab.wait_for(&format!(r"{READ_INVENTORY} | grep -oP '\b{key}=\K\S+'"), ".").text().to_owned()
}
