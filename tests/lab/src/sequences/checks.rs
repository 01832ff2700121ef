//! Compares the cluster with the model.

use std::collections::BTreeSet;
use std::fmt::Debug;

use super::Problem;
use super::model::{Disk, Instance};
use super::run::Run;

pub(super) const PLAIN: &str = "--no-headers --separator=:";

pub(super) fn expect_equal<T: Debug + PartialEq>(
    what: &str,
    found: &T,
    expected: &T,
) -> Result<(), Problem> {
    if found == expected { Ok(()) } else { Err(format!("{what}: {found:?}, not {expected:?}")) }
}

impl Run<'_> {
    /// Checks the cluster after the commands in `transcript`. To save time, it reads only the data
    /// that they have named or moved; the end of the sequence reads all.
    pub(super) fn compare(&mut self, transcript: &str) -> Result<(), Problem> {
        self.compare_instances()?;
        self.compare_snapshots_and_quota()?;
        if transcript.contains("gantry backup") {
            self.compare_backups()?;
        }
        for (name, instance) in self.list_affected(transcript) {
            self.compare_disks(name, &instance.disks)?;
        }
        if let Some(finding) = self.list_findings()?.first() {
            return Err(format!("verify reports {finding}"));
        }
        if self.site.is_simulated() {
            self.audit(transcript)?;
        }
        expect_equal("violations", &self.site.list_violations(), &Vec::new())
    }

    /// The instances that the commands in `transcript` have named, or may have moved.
    pub(super) fn list_affected(&self, transcript: &str) -> Vec<(&String, &Instance)> {
        let is_about_node = transcript.contains("gantry node");
        let instances = self.model.instances.iter();
        instances.filter(|(name, _)| is_about_node || transcript.contains(*name)).collect()
    }

    fn compare_instances(&self) -> Result<(), Problem> {
        let fields = "name,status,disk_template,project,nic.network.name/0,nic.ip/0";
        let list = self.query(&format!("instance list {PLAIN} -o {fields}"))?;
        let rows: Vec<_> = list.lines().filter_map(|line| line.rsplit_once(':')).collect();
        let expected = self.model.instances.iter().map(|(name, instance)| {
            let status = if instance.is_running { "running" } else { "ADMIN_down" };
            let project = if instance.is_in_project { "shop" } else { "-" };
            let network = instance.network.unwrap_or("-");
            format!("{name}:{status}:{}:{project}:{network}", instance.template)
        });
        let found: Vec<_> = rows.iter().map(|(row, _)| (*row).to_owned()).collect();
        expect_equal("the instances are", &found, &expected.collect())?;

        let mut used = BTreeSet::new();
        let mut addresses = rows.iter().map(|(_, ip)| *ip).filter(|ip| *ip != "-");
        match addresses.find(|ip| !used.insert(*ip)) {
            Some(ip) => Err(format!("{ip} is used twice on one link")),
            None => Ok(()),
        }
    }

    fn compare_snapshots_and_quota(&self) -> Result<(), Problem> {
        let list = self.query("instance list-snapshots --no-headers --separator=/")?;
        let summarize = |line: &str| {
            let fields: Vec<_> = line.split('/').collect();
            format!("{}:{}:{}", fields[0], fields[1], fields[fields.len() - 1])
        };
        let found: BTreeSet<_> = list.lines().map(summarize).collect();
        let expected = self.model.instances.iter().flat_map(|(name, instance)| {
            instance.snapshots.keys().map(move |snapshot| format!("{name}:{snapshot}:ready"))
        });
        expect_equal("the snapshots are", &found, &expected.collect())?;

        let all = self.model.instances.values().chain(self.model.bin.values());
        let members = all.filter(|instance| instance.is_in_project);
        let n_snapshots: usize = members.clone().map(|instance| instance.snapshots.len()).sum();
        let usage = self.query(&format!("project list {PLAIN} -o instances,snapshots"))?;
        expect_equal("the project uses", &usage, &format!("{}:{n_snapshots}", members.count()))
    }

    /// Learns the IDs of new backups, and which ones a prune has removed.
    fn compare_backups(&mut self) -> Result<(), Problem> {
        let known = self.model.backups.values().chain(&self.model.new_backups);
        let owners: BTreeSet<_> = known.map(|backup| backup.owner.clone()).collect();
        let mut found = BTreeSet::new();
        for owner in owners {
            let list = format!("backup catalog {PLAIN} -o id,protected {owner}");
            for (id, mark) in self.query(&list)?.lines().filter_map(|line| line.split_once(':')) {
                found.insert(id.to_owned());
                if self.model.backups.contains_key(id) {
                    continue;
                }
                let new = &mut self.model.new_backups;
                let position = new.iter().position(|backup| {
                    backup.owner == owner && backup.is_protected == (mark == "Y")
                });
                let position = position.ok_or_else(|| format!("backup {id} is unexpected"))?;
                self.model.backups.insert(id.to_owned(), new.remove(position));
            }
        }
        if std::mem::take(&mut self.model.was_pruned) {
            let before = self.model.backups.clone();
            self.model.backups.retain(|id, backup| {
                let newer = before.iter().filter(|(other, _)| *other > id);
                // The repository keeps the last two, even across a rename.
                found.contains(id) || backup.is_protected || newer.count() < 2
            });
        }
        expect_equal("missing backups", &self.model.new_backups.len(), &0)?;
        expect_equal("the backups are", &found, &self.model.backups.keys().cloned().collect())
    }

    /// Returns the number of the instance's node, and the device of each disk there.
    pub(super) fn activate_disks(&self, name: &str) -> Result<(usize, Vec<String>), Problem> {
        let output = self.query(&format!("instance activate-disks {name}"))?;
        let lines: Vec<_> = output.lines().filter_map(|line| line.split_once(":disk/")).collect();
        let is_primary =
            |node: &usize| lines.first().is_some_and(|line| line.0 == self.site.node_name(*node));
        let node = (1..=3).find(is_primary).ok_or_else(|| format!("no disks in {output:?}"))?;
        let devices = lines.iter().filter_map(|(_, disk)| Some(disk.split_once(':')?.1.to_owned()));
        Ok((node, devices.collect()))
    }

    pub(super) fn compare_disks(&self, name: &str, expected: &[Disk]) -> Result<(), Problem> {
        let (node, devices) = self.activate_disks(name)?;
        let mut found = Vec::new();
        for device in devices {
            let mut disk = Disk::new();
            for (offset, byte) in self.site.read_nonzero_bytes(node, &device)? {
                disk.entry(offset / 512 * 512).or_default().push(byte.into());
            }
            found.push(disk);
        }
        expect_equal(&format!("the disks of {name} hold"), &found.as_slice(), &expected)
    }

    /// What `verify` says about instances and leftovers. With one master candidate, the cluster as
    /// a whole always has warnings.
    fn list_findings(&self) -> Result<Vec<String>, Problem> {
        // Emulated machines on a busy host miss the deadline of their pings.
        let outcome = self.site.run("cluster verify --live --error-codes -I ENODENET");
        let is_finding = |line: &&str| line.contains(":EINSTANCE") || line.contains("ORPHAN");
        let findings: Vec<_> = outcome.stdout.lines().filter(is_finding).map(Into::into).collect();
        if findings.is_empty() && !outcome.succeeded {
            return Err(outcome.to_string());
        }
        Ok(findings)
    }

    /// The instances about which `verify` has something to say.
    pub(super) fn list_unhealthy_instances(&self) -> Result<Vec<String>, Problem> {
        let findings = self.list_findings()?.concat();
        let names = self.model.instances.keys();
        Ok(names.filter(|name| findings.contains(&format!(":instance:{name}:"))).cloned().collect())
    }
}
