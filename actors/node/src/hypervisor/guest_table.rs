//! What is known about the guests of one hypervisor, without any I/O.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::rpc::report::{GuestReport, GuestState, UnreadableGuest};

/// The guests of one hypervisor. Only an answer of the hypervisor removes a guest.
#[derive(Debug, Default)]
pub(super) struct GuestTable {
    /// The last known state of each guest. A guest that has shut itself down stays until it is
    /// started again or a job stops it, because a shutdown by the user is not an error.
    pub(super) reports: BTreeMap<InstanceUuid, GuestReport>,
    /// The guests whose current state is unknown.
    pub(super) unreadable: BTreeMap<InstanceUuid, UnreadableGuest>,
    /// Every instance that the hypervisor has had, or was about to start, in this run of the
    /// daemon. Like the journal's epochs it is never pruned; an entry takes 16 bytes.
    seen: BTreeSet<InstanceUuid>,
    /// Whether a listing has found the guests of the daemon's earlier runs.
    pub(super) is_adopted: bool,
}

impl GuestTable {
    /// Whether the hypervisor may have a guest of this instance. `false` is a proof that needs no
    /// answer from the hypervisor: it had none when it was listed, only this daemon starts guests,
    /// and each start is [remembered](Self::remember) before it begins.
    pub(super) fn may_have(&self, instance: InstanceUuid) -> bool {
        !self.is_adopted || self.has_seen(instance)
    }

    pub(super) fn has_seen(&self, instance: InstanceUuid) -> bool {
        self.seen.contains(&instance)
    }

    /// Records that the hypervisor may have a guest of this instance from now on.
    pub(super) fn remember(&mut self, instance: InstanceUuid) {
        self.seen.insert(instance);
    }

    /// Records that the guest of this epoch has shut itself down.
    pub(super) fn record_user_shutdown(&mut self, instance: InstanceUuid, epoch: RunEpoch) {
        if let Some(known) = self.reports.get_mut(&instance).filter(|known| known.epoch == epoch) {
            known.state = GuestState::Shutdown;
            self.unreadable.remove(&instance);
        }
    }

    /// Drops the record of a user shutdown, because the guest has since been stopped or started.
    pub(super) fn forget_user_shutdown(&mut self, instance: InstanceUuid) {
        if self.reports.get(&instance).is_some_and(is_user_shutdown) {
            self.reports.remove(&instance);
        }
    }

    /// Applies the hypervisor's answer about one guest.
    pub(super) fn apply_answer(&mut self, instance: InstanceUuid, current: Option<GuestReport>) {
        self.remember(instance);
        self.unreadable.remove(&instance);
        // A guest that has shut down lingers briefly, and is then gone. Neither ends the record.
        let keeps_record = self.reports.get(&instance).is_some_and(|known| {
            is_user_shutdown(known)
                && current.as_ref().is_none_or(|report| report.epoch == known.epoch)
        });
        if keeps_record {
            return;
        }
        match current {
            Some(report) => self.reports.insert(instance, report),
            None => self.reports.remove(&instance),
        };
    }

    /// Records that the state of a guest is unknown. Its last known state is kept.
    pub(super) fn mark_unreadable(&mut self, guest: UnreadableGuest) {
        self.remember(guest.instance);
        self.unreadable.insert(guest.instance, guest);
    }

    /// Records that the state of all guests is unknown, except for those that have ended for good.
    pub(super) fn mark_all_unreadable(&mut self, reason: &str) {
        for report in self.reports.values().filter(|report| !is_user_shutdown(report)) {
            let instance = report.instance;
            let hypervisor = report.hypervisor;
            let guest = UnreadableGuest { instance, hypervisor, reason: reason.to_owned() };
            self.unreadable.insert(instance, guest);
        }
    }

    /// Applies a listing. It may be stale for the guests in `newer`, so they keep their state.
    pub(super) fn apply_listing(
        &mut self,
        reports: Vec<GuestReport>,
        unreadable: Vec<UnreadableGuest>,
        newer: &BTreeSet<InstanceUuid>,
    ) {
        self.is_adopted = true;
        let mut missing: BTreeSet<InstanceUuid> =
            self.reports.keys().chain(self.unreadable.keys()).copied().collect();
        for report in reports {
            missing.remove(&report.instance);
            self.remember(report.instance);
            if !newer.contains(&report.instance) {
                self.apply_answer(report.instance, Some(report));
            }
        }
        for guest in unreadable {
            missing.remove(&guest.instance);
            self.remember(guest.instance);
            if !newer.contains(&guest.instance) {
                self.mark_unreadable(guest);
            }
        }
        for instance in missing.difference(newer) {
            self.apply_answer(*instance, None);
        }
    }
}

fn is_user_shutdown(report: &GuestReport) -> bool {
    report.state == GuestState::Shutdown
}

#[cfg(test)]
mod tests {
    use gantry_model::names::InstanceName;
    use gantry_model::params::HypervisorKind;
    use gantry_model::units::MiB;
    use uuid::Uuid;

    use super::*;

    const WEB1: InstanceUuid = InstanceUuid(Uuid::from_u128(1));

    fn running(epoch: u64) -> GuestReport {
        GuestReport {
            instance: WEB1,
            name: InstanceName::new("web1").expect("valid"),
            hypervisor: HypervisorKind::Fake,
            state: GuestState::Running,
            epoch: RunEpoch(epoch),
            memory: MiB(128),
            vcpus: 1,
            pid: None,
            accelerator: String::new(),
            ends_on_reset: false,
            settings: None,
        }
    }

    fn list(table: &mut GuestTable, reports: Vec<GuestReport>) {
        table.apply_listing(reports, Vec::new(), &BTreeSet::new());
    }

    #[test]
    fn only_a_listing_proves_that_there_is_no_guest() {
        let mut table = GuestTable::default();
        assert!(table.may_have(WEB1));
        list(&mut table, Vec::new());
        assert!(!table.may_have(WEB1));
    }

    #[test]
    fn a_listing_during_a_start_does_not_prove_that_there_is_no_guest() {
        let mut table = GuestTable::default();
        table.remember(WEB1);
        list(&mut table, Vec::new());
        assert!(table.may_have(WEB1));
    }

    #[test]
    fn an_unreadable_guest_keeps_its_state_until_the_hypervisor_answers() {
        let mut table = GuestTable::default();
        list(&mut table, vec![running(1)]);
        table.mark_all_unreadable("it hangs");
        assert_eq!(table.reports.get(&WEB1), Some(&running(1)));
        assert_eq!(table.unreadable[&WEB1].reason, "it hangs");
        list(&mut table, Vec::new());
        assert!(table.reports.is_empty() && table.unreadable.is_empty());
    }

    #[test]
    fn a_stale_listing_does_not_overwrite_a_newer_answer() {
        for stale in [Vec::new(), vec![running(1)]] {
            let mut table = GuestTable::default();
            table.apply_answer(WEB1, Some(running(2)));
            table.apply_listing(stale, Vec::new(), &BTreeSet::from([WEB1]));
            assert_eq!(table.reports.get(&WEB1), Some(&running(2)));
        }
    }

    #[test]
    fn a_user_shutdown_is_kept_until_the_next_start() {
        let mut table = GuestTable::default();
        list(&mut table, vec![running(1)]);
        table.record_user_shutdown(WEB1, RunEpoch(1));
        table.apply_answer(WEB1, Some(running(1)));
        list(&mut table, Vec::new());
        assert_eq!(table.reports[&WEB1].state, GuestState::Shutdown);
        table.apply_answer(WEB1, Some(running(2)));
        assert_eq!(table.reports.get(&WEB1), Some(&running(2)));
    }
}
