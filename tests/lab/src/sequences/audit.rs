//! Reads snapshots and backups, by copying them into an instance.

use fastrand::Rng;

use super::checks::expect_equal;
use super::model::{Backup, Instance};
use super::run::Run;
use super::{Problem, actions};

/// The instance into which snapshots and backups are copied.
const PROBE: &str = "probe.test";

/// The commands that write to the repository, or delete from it.
const REPOSITORY_CHANGES: [&str; 3] = ["backup create", "backup prune", "backup forget"];

impl Run<'_> {
    /// The checks that take too long to follow each step on a real site.
    pub(super) fn audit(&self, transcript: &str) -> Result<(), Problem> {
        for (name, instance) in self.list_affected(transcript) {
            self.compare_snapshot_contents(name, instance)?;
        }
        let has_changed = REPOSITORY_CHANGES.iter().any(|command| transcript.contains(command));
        for (id, backup) in &self.model.backups {
            if has_changed {
                self.compare_backup_content(id, backup)?;
            } else if !transcript.starts_with('#') {
                self.query(&format!("{} --plan", self.restore_line(id, backup)))?;
            }
        }
        for node in [2, 3] {
            self.plan_maintenance(&self.site.node_name(node))?;
        }
        Ok(())
    }

    fn compare_snapshot_contents(&self, name: &str, instance: &Instance) -> Result<(), Problem> {
        // A clone joins the project of its source.
        let needs_room = instance.is_in_project && !instance.snapshots.is_empty();
        let quota = self.model.instances_max.filter(|_| needs_room);
        let set_quota = |limit| self.query(&format!("project modify --max-instances {limit} shop"));
        quota.map(|_| set_quota("none")).transpose()?;
        for (snapshot, disks) in &instance.snapshots {
            let clone = format!("instance clone --snapshot {snapshot} {name} {PROBE}");
            self.query(&clone)?;
            self.compare_disks(PROBE, disks).map_err(|problem| format!("{clone}: {problem}"))?;
            self.query(&format!("instance remove -f {PROBE}"))?;
        }
        quota.map(set_quota).transpose().map(drop)
    }

    fn restore_line(&self, id: &str, backup: &Backup) -> String {
        actions::restore_as(&mut self.chooser(Rng::with_seed(0)), id, backup, PROBE.to_owned()).line
    }

    fn compare_backup_content(&self, id: &str, backup: &Backup) -> Result<(), Problem> {
        let restore = self.restore_line(id, backup);
        self.query(&restore)?;
        let compared = self.compare_disks(PROBE, &backup.instance.disks);
        compared.map_err(|problem| format!("{restore}: {problem}"))?;
        self.query(&format!("instance remove -f {PROBE}")).map(drop)
    }

    /// Reads every disk, snapshot and backup, and checks that removing them leaves nothing.
    pub(super) fn check_everything_and_remove_it(&mut self) -> Result<(), Problem> {
        for (name, instance) in std::mem::take(&mut self.model.instances) {
            self.compare_disks(&name, &instance.disks)?;
            self.compare_snapshot_contents(&name, &instance)?;
            self.gantry(&format!("instance remove -f --shutdown-timeout 0 {name}"))?;
        }
        for (name, instance) in std::mem::take(&mut self.model.bin) {
            self.gantry(&format!("bin restore {name}"))?;
            self.compare_disks(&name, &instance.disks)?;
            self.compare_snapshot_contents(&name, &instance)?;
            self.gantry(&format!("instance delete --yes --purge --shutdown-timeout 0 {name}"))?;
        }

        // A backup needs nothing but its repository.
        let images = std::mem::take(&mut self.model.images).into_keys();
        for image in images.chain(self.model.has_iso.then(|| "netinst".to_owned())) {
            self.gantry(&format!("image remove -f {image}"))?;
        }
        for network in std::mem::take(&mut self.model.networks) {
            self.gantry(&format!("network disconnect {network}"))?;
            self.gantry(&format!("network remove {network}"))?;
        }
        for (id, backup) in &self.model.backups {
            self.compare_backup_content(id, backup)?;
        }
        expect_equal("left on the nodes", &self.site.list_storage(), &Vec::new())
    }
}
