//! The guests of a node as last seen, in a form that every job can take a snapshot of.

use std::sync::Arc;

use gantry_model::ids::InstanceUuid;
use gantry_model::names::InstanceName;
use gantry_model::rpc::report::GuestReport;
use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use uuid::Uuid;

/// The last report of each guest. Clones share their content, so a clone takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownGuests {
    reports: OrdMap<InstanceUuid, Arc<GuestReport>>,
    /// Several guests may have the same name, if the cluster does not know all of them.
    names: OrdSet<(InstanceName, InstanceUuid)>,
}

impl KnownGuests {
    pub(crate) fn get(&self, instance: InstanceUuid) -> Option<&GuestReport> {
        self.reports.get(&instance).map(Arc::as_ref)
    }

    /// All guests, ordered by instance.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &GuestReport> {
        self.reports.values().map(Arc::as_ref)
    }

    /// The guests with this name.
    pub(crate) fn named(&self, name: &InstanceName) -> Vec<&GuestReport> {
        let first = (name.clone(), InstanceUuid(Uuid::nil()));
        let last = (name.clone(), InstanceUuid(Uuid::max()));
        self.names.range(first..=last).filter_map(|(_, instance)| self.get(*instance)).collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.reports.len()
    }

    /// The instances whose guests are new, changed or gone. Skips what the two snapshots share.
    pub(crate) fn changed_since(&self, earlier: &Self) -> Vec<InstanceUuid> {
        let mut changed = Vec::new();
        for item in earlier.reports.diff(&self.reports) {
            match item {
                DiffItem::Add(instance, _) => changed.push(*instance),
                DiffItem::Remove(instance, _) | DiffItem::Update { old: (instance, _), .. } => {
                    changed.push(*instance);
                }
            }
        }
        changed
    }

    pub(crate) fn insert(&mut self, report: GuestReport) {
        self.remove(report.instance);
        self.names.insert((report.name.clone(), report.instance));
        self.reports.insert(report.instance, Arc::new(report));
    }

    /// Returns whether there was such a guest.
    pub(crate) fn remove(&mut self, instance: InstanceUuid) -> bool {
        let Some(report) = self.reports.remove(&instance) else { return false };
        self.names.remove(&(report.name.clone(), instance));
        true
    }
}

impl FromIterator<GuestReport> for KnownGuests {
    fn from_iter<I: IntoIterator<Item = GuestReport>>(reports: I) -> Self {
        let mut guests = Self::default();
        for report in reports {
            guests.insert(report);
        }
        guests
    }
}
