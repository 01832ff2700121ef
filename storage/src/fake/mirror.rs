//! The rules of fake disks with two halves, as the world keeps them.
//!
//! What is written goes to every half that follows. One that does not, lacks it from then on, and
//! gets it when it follows again: at once, unless the world is told to take its time.

use std::io;

use gantry_model::ids::DiskUuid;
use gantry_model::objects::MirrorRole;
use serde::{Deserialize, Serialize};

use super::world::{FakeDisk, View};

/// What a half of a mirrored disk is, beside a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FakeReplica {
    /// Its role; `None` after its machine lost its power.
    pub role: Option<MirrorRole>,
    /// Whether it has all that was written.
    pub in_sync: bool,
}

impl FakeReplica {
    /// Whether something may be using it.
    #[must_use]
    pub fn is_used(&self) -> bool {
        matches!(self.role, Some(MirrorRole::Primary | MirrorRole::Shared))
    }
}

fn half(disk: &FakeDisk) -> Option<FakeReplica> {
    disk.half.filter(|_| disk.whole)
}

/// Whether two halves may be used at the same time.
fn may_both(here: MirrorRole, there: MirrorRole) -> bool {
    here == MirrorRole::Shared && there == MirrorRole::Shared
}

impl View<'_, '_> {
    /// The halves of a disk on other nodes.
    fn other_halves(&self, node: &str, disk: DiskUuid) -> io::Result<Vec<(String, FakeReplica)>> {
        let all = self.disks_of(disk)?.into_iter().filter(|other| other.node != node);
        Ok(all.filter_map(|other| Some((other.node.clone(), half(&other)?))).collect())
    }

    fn change_half(
        &mut self,
        node: &str,
        disk: DiskUuid,
        change: impl FnOnce(&mut FakeReplica),
    ) -> io::Result<()> {
        self.change(node, disk, |record| {
            if let Some(half) = &mut record.half {
                change(half);
                record.attached = half.is_used();
            }
        })
    }

    /// Sets up a replica that has just been created. It is up to date only if it is the source.
    pub(super) fn begin_half(
        &mut self,
        node: &str,
        disk: DiskUuid,
        in_sync: bool,
    ) -> io::Result<()> {
        self.change_half(node, disk, |half| {
            *half = FakeReplica { role: Some(MirrorRole::Secondary), in_sync };
        })?;
        self.sync_halves(disk)
    }

    /// Gives every half that follows what it lacks, if there is one that has it.
    pub(super) fn sync_halves(&mut self, disk: DiskUuid) -> io::Result<()> {
        let halves = self.disks_of(disk)?;
        let is = |record: &&FakeDisk, in_sync: bool| {
            half(record).is_some_and(|half| half.role.is_some() && half.in_sync == in_sync)
        };
        let Some(source) = halves.iter().find(|record| is(record, true)) else { return Ok(()) };
        if self.syncs_are_held() {
            return Ok(());
        }
        for lacking in halves.iter().filter(|record| is(record, false)) {
            self.copy_content(source, &lacking.node)?;
            self.change_half(&lacking.node, disk, |half| half.in_sync = true)?;
        }
        Ok(())
    }

    fn copy_content(&mut self, from: &FakeDisk, to: &str) -> io::Result<()> {
        self.change(to, from.disk, |record| {
            record.image.clone_from(&from.image);
            record.wiped = from.wiped;
        })
    }

    /// Gives a half a role. The world lets it happen also where it must not.
    pub(super) fn set_role(
        &mut self,
        node: &str,
        disk: DiskUuid,
        role: MirrorRole,
        force: bool,
    ) -> io::Result<()> {
        self.change_half(node, disk, |half| half.role = Some(role))?;
        self.sync_halves(disk)?;
        if role == MirrorRole::Secondary {
            return Ok(());
        }
        let own = self.disk(node, disk)?.as_ref().and_then(half);
        let forced = force && own.is_some_and(|half| !half.in_sync);
        for (other, there) in self.other_halves(node, disk)? {
            let theirs = there.role.filter(|_| there.is_used());
            if let Some(theirs) = theirs.filter(|theirs| !may_both(role, *theirs)) {
                let (here, there) = (role.as_str(), theirs.as_str());
                self.violate(&format!(
                    "disk {disk} became {here} on {node} while it is {there} on {other}"
                ))?;
            }
            // What is written here from now on is not written there.
            if there.role.is_none() || forced {
                self.change_half(&other, disk, |half| half.in_sync = false)?;
            }
        }
        if forced {
            self.change_half(node, disk, |half| half.in_sync = true)?;
        }
        self.sync_halves(disk)
    }

    /// Whether a half can be used: it has everything, or the other one is there to give it.
    pub(super) fn is_usable(&self, node: &str, disk: DiskUuid) -> io::Result<bool> {
        let own = self.disk(node, disk)?.as_ref().and_then(half);
        if own.is_none_or(|half| half.in_sync) {
            return Ok(true);
        }
        let others = self.other_halves(node, disk)?;
        Ok(others.iter().any(|(_, half)| half.role.is_some() && half.in_sync))
    }

    /// Whether this half is shared and the other one in use.
    pub(super) fn is_still_shared(&self, node: &str, disk: DiskUuid) -> io::Result<bool> {
        let own = self.disk(node, disk)?.as_ref().and_then(half);
        let is_used = self.other_halves(node, disk)?.iter().any(|(_, other)| other.is_used());
        Ok(is_used && own.is_some_and(|half| half.role == Some(MirrorRole::Shared)))
    }

    /// Whatever is written to a half must not be written to one that follows.
    pub(super) fn check_written(&mut self, node: &str, disk: DiskUuid) -> io::Result<()> {
        match self.disk(node, disk)?.as_ref().and_then(half) {
            Some(half) if !half.is_used() => {
                self.violate(&format!("disk {disk} was written on {node}, where it is not primary"))
            }
            _ => Ok(()),
        }
    }

    /// What was written to one half is on each that follows and lacks nothing else.
    pub(super) fn spread_content(&mut self, node: &str, disk: DiskUuid) -> io::Result<()> {
        let Some(written) = self.disk(node, disk)?.filter(|record| record.half.is_some()) else {
            return Ok(());
        };
        for (other, there) in self.other_halves(node, disk)? {
            if there.role.is_some() && there.in_sync {
                self.copy_content(&written, &other)?;
            }
        }
        Ok(())
    }

    /// The machine of a half loses its power. A half that is used elsewhere goes on without it.
    pub(super) fn lose_power(&mut self, node: &str, disk: DiskUuid) -> io::Result<()> {
        let used = self.other_halves(node, disk)?.iter().any(|(_, half)| half.is_used());
        self.change(node, disk, |record| record.attached = false)?;
        self.change_half(node, disk, |half| {
            half.role = None;
            half.in_sync &= !used;
        })
    }
}
