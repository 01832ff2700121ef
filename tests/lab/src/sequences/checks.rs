//! Compares the cluster with the model.

use std::collections::BTreeSet;
use std::fmt::Debug;

use fastrand::Rng;

use super::actions;
use super::model::Disk;
use super::run::{Problem, Run};

const PLAIN: &str = "--no-headers --separator=:";

/// The instance into which snapshots and backups are copied to read them.
const PROBE: &str = "probe.test";

fn expect_equal<T: Debug + PartialEq>(what: &str, found: &T, expected: &T) -> Result<(), Problem> {
    if found == expected { Ok(()) } else { Err(format!("{what}: {found:?}, not {expected:?}")) }
}

/// Reads the output of `cmp -l`: the position from 1 and the octal value of each byte but zeros.
fn parse_words(differences: &str) -> Disk {
    let mut disk = Disk::new();
    for line in differences.lines() {
        let mut fields = line.split_whitespace();
        let position: u64 = fields.next().and_then(|text| text.parse().ok()).expect("a position");
        let byte = fields.next().and_then(|text| u8::from_str_radix(text, 8).ok()).expect("a byte");
        let sector_start = (position - 1) / 512 * 512;
        disk.entry(sector_start).or_default().push(byte.into());
    }
    disk
}

impl Run<'_> {
    /// Checks the cluster after the commands in `transcript`. To save time, it reads only the disks
    /// that they have named or moved; the end of the sequence reads all.
    pub(super) fn compare(&mut self, transcript: &str) -> Result<(), Problem> {
        self.compare_instances()?;
        self.compare_snapshots_and_quota()?;
        if transcript.contains("gantry backup") {
            self.compare_backups()?;
        }
        for (name, instance) in &self.model.instances {
            if transcript.contains(name) || transcript.contains("gantry node") {
                self.compare_disks(name, &instance.disks)?;
            }
        }
        self.check_verify_is_silent()
    }

    fn compare_instances(&self) -> Result<(), Problem> {
        let fields = "name,status,disk_template,project,nic.network.name/0,nic.ip/0";
        let list = self.query(1, &format!("gantry instance list {PLAIN} -o {fields}"))?;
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
        let list = "gantry instance list-snapshots --no-headers --separator=/ | \
                    awk -F/ '{ print $1 \":\" $2 \":\" $NF }'";
        let found: BTreeSet<_> = self.query(1, list)?.lines().map(str::to_owned).collect();
        let expected = self.model.instances.iter().flat_map(|(name, instance)| {
            instance.snapshots.keys().map(move |snapshot| format!("{name}:{snapshot}:ready"))
        });
        expect_equal("the snapshots are", &found, &expected.collect())?;

        let members = self.model.instances.values().filter(|instance| instance.is_in_project);
        let n_snapshots: usize = members.clone().map(|instance| instance.snapshots.len()).sum();
        let usage =
            self.query(1, &format!("gantry project list {PLAIN} -o instances,snapshots"))?;
        expect_equal("the project uses", &usage, &format!("{}:{n_snapshots}", members.count()))
    }

    /// Learns the IDs of new backups, and which ones a prune has removed.
    fn compare_backups(&mut self) -> Result<(), Problem> {
        let known = self.model.backups.values().chain(&self.model.new_backups);
        let owners: BTreeSet<_> = known.map(|backup| backup.owner.clone()).collect();
        let mut found = BTreeSet::new();
        for owner in owners {
            let list = format!("gantry backup catalog {PLAIN} -o id,protected {owner}");
            for (id, mark) in self.query(1, &list)?.lines().filter_map(|line| line.split_once(':'))
            {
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
        let output = self.query(1, &format!("gantry instance activate-disks {name}"))?;
        let lines: Vec<_> = output.lines().filter_map(|line| line.split_once(":disk/")).collect();
        let is_primary =
            |node: &usize| lines.first().is_some_and(|line| line.0 == self.site.node_name(*node));
        let node = (1..=3).find(is_primary).ok_or_else(|| format!("no disks in {output:?}"))?;
        let devices = lines.iter().filter_map(|(_, disk)| Some(disk.split_once(':')?.1.to_owned()));
        Ok((node, devices.collect()))
    }

    fn compare_disks(&self, name: &str, expected: &[Disk]) -> Result<(), Problem> {
        let (node, devices) = self.activate_disks(name)?;
        let mut found = Vec::new();
        for device in devices {
            // `cmp` fails in any case, because the disk ends first.
            let script = format!(
                "dd if={device} bs=1M iflag=direct | {{ cmp -l - /dev/zero || true; }} | \
                 sed -n 1,9999p"
            );
            found.push(parse_words(&self.query(node, &script)?));
        }
        expect_equal(&format!("the disks of {name} hold"), &found.as_slice(), &expected)
    }

    fn check_verify_is_silent(&self) -> Result<(), Problem> {
        // Emulated machines on a busy host miss the deadline of their pings.
        let output = self.query(1, "gantry cluster verify --live --error-codes -I ENODENET")?;
        // With one master candidate, the cluster as a whole always has warnings.
        let is_finding = |line: &&str| line.contains(":EINSTANCE") || line.contains("ORPHAN");
        match output.lines().find(is_finding) {
            Some(finding) => Err(format!("verify reports {finding}")),
            None => Ok(()),
        }
    }

    /// Reads every disk, snapshot and backup, and checks that removing them leaves nothing.
    pub(super) fn check_everything_and_remove_it(&mut self) -> Result<(), Problem> {
        self.gantry("project modify --max-instances none --max-snapshots none shop")?;
        for (name, instance) in std::mem::take(&mut self.model.instances) {
            self.compare_disks(&name, &instance.disks)?;
            for (snapshot, disks) in &instance.snapshots {
                self.gantry(&format!("instance clone --snapshot {snapshot} {name} {PROBE}"))?;
                self.compare_disks(PROBE, disks)?;
                self.gantry(&format!("instance remove -f {PROBE}"))?;
            }
            self.gantry(&format!("instance remove -f --shutdown-timeout 0 {name}"))?;
        }

        // A backup needs nothing but its repository.
        let images = self.model.images.keys().map(String::as_str);
        let images: Vec<_> = images.chain(self.model.has_iso.then_some("netinst")).collect();
        for line in
            images.iter().map(|image| format!("image remove -f {image}")).collect::<Vec<_>>()
        {
            self.gantry(&line)?;
        }
        for network in std::mem::take(&mut self.model.networks) {
            self.gantry(&format!("network disconnect {network}"))?;
            self.gantry(&format!("network remove {network}"))?;
        }
        for (id, backup) in self.model.backups.clone() {
            let mut chooser = self.chooser(Rng::with_seed(0));
            let restore = actions::restore_as(&mut chooser, &id, &backup, PROBE.to_owned());
            self.gantry(&restore.line)?;
            self.compare_disks(PROBE, &backup.instance.disks)?;
            self.gantry(&format!("instance remove -f {PROBE}"))?;
        }
        expect_equal("left on the nodes", &self.site.list_storage(), &Vec::new())
    }
}
