//! Decides which guests to create and what to do with them. This module does no I/O.

mod fencing;
mod networks;
mod selection;
#[cfg(test)]
mod tests;

use gantry_model::config::DiskTemplate;
use gantry_model::config::disks::DiskKind;
use gantry_model::params::HypervisorKind;

pub(crate) use self::networks::{NetworkTrial, list_vlans};
pub(crate) use self::selection::{PlanError, Selection};
use crate::args::Part;
use crate::image::ImageKind;
use crate::outcome::{Check, Omission, Outcome, Problem, Subject, Verdict};
use crate::site::{Number, Site, numbered};

/// Where a test guest is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Placement {
    pub(crate) hypervisor: HypervisorKind,
    pub(crate) storage: DiskTemplate,
    pub(crate) node: Number,
    /// Only for mirrored storage.
    pub(crate) secondary: Option<Number>,
}

impl Placement {
    fn subject(&self) -> Subject {
        Subject {
            hypervisor: Some(self.hypervisor),
            storage: Some(self.storage),
            node: Some(self.node),
            ..Subject::default()
        }
    }
}

/// What is done to a guest. After each step, the guest verifies its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The guest is created, and writes its data.
    Write,
    Grow,
    Migrate(Number),
    /// A migration to a node with another type of processor.
    ChangeProcessor(Number),
    /// The guest is killed, and started on the same node.
    Kill,
    /// The guest is killed, and started on another node.
    Failover(Number),
    Snapshot,
    /// To the repository with this number.
    Backup(Number),
    /// The guest's node is switched off.
    Fence,
}

/// One guest and its steps, the first of which is [`Step::Write`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GuestTrial {
    pub(crate) placement: Placement,
    pub(crate) steps: Vec<Step>,
}

impl GuestTrial {
    /// The check of each step.
    pub(crate) fn checks(&self) -> Vec<(Check, Subject)> {
        let mut here = self.placement.subject();
        let describe = |step: &Step| {
            let to = |node| Subject { peer: Some(node), ..here };
            let (check, subject) = match *step {
                Step::Write => (Check::Write, here),
                Step::Grow => (Check::Grow, here),
                Step::Migrate(node) => (Check::Migrate, to(node)),
                Step::ChangeProcessor(node) => (Check::ChangeProcessor, to(node)),
                Step::Kill => (Check::Kill, here),
                Step::Failover(node) => (Check::Failover, to(node)),
                Step::Snapshot => (Check::Snapshot, here),
                Step::Backup(number) => {
                    (Check::Backup, Subject { repository: Some(number), ..here })
                }
                Step::Fence => (Check::Fence, here),
            };
            here.node = subject.peer.or(here.node);
            (check, subject)
        };
        self.steps.iter().map(describe).collect()
    }
}

/// Everything that a run does, in this order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    /// The checks whose outcome is known without a guest: all that are skipped, and silent nodes.
    pub(crate) decided: Vec<Outcome>,
    /// These may run at the same time.
    pub(crate) guests: Vec<GuestTrial>,
    pub(crate) networks: Vec<NetworkTrial>,
    /// These run one at a time, while no other test guest exists.
    pub(crate) fencing: Vec<GuestTrial>,
}

impl Plan {
    /// The checks that need a guest.
    pub(crate) fn planned(&self) -> Vec<Outcome> {
        let guests = self.guests.iter().flat_map(GuestTrial::checks);
        let networks = self.networks.iter().flat_map(NetworkTrial::subjects);
        let fencing = self.fencing.iter().flat_map(GuestTrial::checks);
        let checks = guests.chain(networks.map(|subject| (Check::Network, subject))).chain(fencing);
        checks.map(|(check, subject)| Outcome::new(check, subject, Verdict::Planned)).collect()
    }

    /// The images that its guests need.
    pub(crate) fn images(&self) -> Vec<ImageKind> {
        let own = self.guests.iter().chain(&self.fencing).map(|trial| &trial.placement);
        let placements = own.chain(self.networks.iter().flat_map(|trial| &trial.guests));
        let needed: Vec<_> = placements.map(|guest| ImageKind::of(guest.hypervisor)).collect();
        ImageKind::ALL.into_iter().filter(|kind| needed.contains(&Some(*kind))).collect()
    }
}

/// Plans a run.
///
/// # Errors
/// If a node of `--fence` must not be switched off.
pub(crate) fn make_plan(site: &Site, selection: &Selection) -> Result<Plan, PlanError> {
    let mut planner = Planner {
        site,
        selection,
        nodes: Vec::new(),
        hypervisors: Vec::new(),
        storages: Vec::new(),
        repositories: Vec::new(),
        plan: Plan::default(),
    };
    planner.choose_nodes();
    planner.choose_backends();
    planner.choose_repositories();
    planner.add_storage_trials();
    planner.add_processor_trials();
    planner.add_network_trials();
    planner.add_fencing_trials()?;
    Ok(planner.plan)
}

/// The lists have what is selected and can be tested.
struct Planner<'a> {
    site: &'a Site,
    selection: &'a Selection,
    nodes: Vec<Number>,
    hypervisors: Vec<HypervisorKind>,
    storages: Vec<DiskTemplate>,
    repositories: Vec<Number>,
    plan: Plan,
}

/// Whether a guest can start on another node without a copy of its disks.
pub(crate) fn can_fail_over(storage: DiskTemplate) -> bool {
    storage.is_mirrored() || storage.is_reachable_everywhere()
}

fn can_migrate(hypervisor: HypervisorKind, storage: DiskTemplate) -> bool {
    match hypervisor {
        HypervisorKind::Kvm => true,
        HypervisorKind::XenPvm | HypervisorKind::XenHvm => can_fail_over(storage),
        _ => false,
    }
}

impl Planner<'_> {
    /// Records each omission once.
    fn skip(&mut self, check: Check, subject: Subject, reason: Omission) {
        let outcome = Outcome::skipped(check, subject, reason);
        if !self.plan.decided.contains(&outcome) {
            self.plan.decided.push(outcome);
        }
    }

    /// Whether `--skip` leaves out this part, which is then recorded under `check`.
    fn skips(&mut self, part: Part, check: Check) -> bool {
        let is_skipped = self.selection.skipped.contains(&part);
        if is_skipped {
            self.skip(check, Subject::default(), Omission::Requested);
        }
        is_skipped
    }

    fn choose_nodes(&mut self) {
        for &number in &self.selection.nodes {
            let node = self.site.node(number);
            let subject = Subject { node: Some(number), ..Subject::default() };
            if node.system.is_none() && !node.is_offline {
                let verdict = Verdict::Failed { reason: Problem::NodeSilent };
                self.plan.decided.push(Outcome::new(Check::Node, subject, verdict));
            } else if node.takes_instances {
                self.nodes.push(number);
            } else {
                self.skip(Check::Node, subject, Omission::NodeUnavailable);
            }
        }
    }

    fn choose_backends(&mut self) {
        for overrides in &self.selection.hypervisors {
            let subject = Subject { hypervisor: Some(overrides.kind()), ..Subject::default() };
            if ImageKind::of(overrides.kind()).is_none() {
                self.skip(Check::Write, subject, Omission::NoTestGuest);
            } else if self.site.uses_boot_loader(overrides) {
                self.skip(Check::Write, subject, Omission::BootLoader);
            } else {
                self.hypervisors.push(overrides.kind());
            }
        }
        for &storage in &self.selection.storages {
            let subject = Subject { storage: Some(storage), ..Subject::default() };
            let holds_data =
                storage != DiskTemplate::Diskless && storage.rules().kind != DiskKind::Fake;
            if !holds_data || !storage.is_allocated() {
                self.skip(Check::Write, subject, Omission::NoDisks);
            } else if storage == DiskTemplate::Ext && self.selection.provider.is_none() {
                self.skip(Check::Write, subject, Omission::NoProvider);
            } else {
                self.storages.push(storage);
            }
        }
    }

    fn choose_repositories(&mut self) {
        if self.skips(Part::Backups, Check::Backup) {
            return;
        }
        if self.site.repositories.is_empty() {
            self.skip(Check::Backup, Subject::default(), Omission::NoRepository);
        }
        let named = &self.selection.named_repositories;
        for (number, repository) in numbered(&self.site.repositories) {
            if named.contains(&number) || (named.is_empty() && !repository.has_object_lock) {
                self.repositories.push(number);
            } else if named.is_empty() {
                let subject = Subject { repository: Some(number), ..Subject::default() };
                self.skip(Check::Backup, subject, Omission::ObjectLock);
            }
        }
    }

    /// The tested nodes of a group.
    fn nodes_of(&self, group: Number) -> Vec<Number> {
        self.nodes.iter().copied().filter(|node| self.site.node(*node).group == group).collect()
    }

    /// The next tested node of the same group, in a ring.
    fn neighbour(&self, node: Number) -> Option<Number> {
        let ring = self.nodes_of(self.site.node(node).group);
        let next = ring.iter().find(|other| **other > node).or(ring.first());
        next.copied().filter(|next| *next != node)
    }

    fn place(
        &self,
        hypervisor: HypervisorKind,
        storage: DiskTemplate,
        node: Number,
        peer: Option<Number>,
    ) -> Result<Placement, Omission> {
        let allowed = &self.site.groups[self.site.node(node).group.0].allowed_storages;
        if !allowed.iter().any(|name| name == storage.ganeti_name() || name == storage.as_str()) {
            return Err(Omission::Policy);
        }
        let secondary =
            if storage.is_mirrored() { Some(peer.ok_or(Omission::NoOtherNode)?) } else { None };
        Ok(Placement { hypervisor, storage, node, secondary })
    }

    /// Places a guest on the first storage for which `is_suitable` holds. Shared storage comes
    /// first, because such a guest is created and moved fastest.
    fn place_anywhere(
        &self,
        hypervisor: HypervisorKind,
        node: Number,
        peer: Option<Number>,
        is_suitable: impl Fn(DiskTemplate) -> bool,
    ) -> Option<Placement> {
        let mut storages = self.storages.clone();
        storages.retain(|storage| is_suitable(*storage));
        storages.sort_by_key(|storage| !storage.is_reachable_everywhere());
        storages.into_iter().find_map(|storage| self.place(hypervisor, storage, node, peer).ok())
    }

    fn add_storage_trials(&mut self) {
        if self.skips(Part::Storage, Check::Write) {
            return;
        }
        for hypervisor in self.hypervisors.clone() {
            for storage in self.storages.clone() {
                for node in self.nodes.clone() {
                    match self.place(hypervisor, storage, node, self.neighbour(node)) {
                        Ok(placement) => {
                            let steps = self.choose_steps(&placement);
                            self.plan.guests.push(GuestTrial { placement, steps });
                        }
                        Err(reason) => {
                            let placement =
                                Placement { hypervisor, storage, node, secondary: None };
                            self.skip(Check::Write, placement.subject(), reason);
                        }
                    }
                }
            }
        }
    }

    fn choose_steps(&mut self, placement: &Placement) -> Vec<Step> {
        let Placement { hypervisor, storage, node, .. } = *placement;
        let anywhere = Subject { node: None, ..placement.subject() };
        let neighbour = self.neighbour(node);
        let mut steps = vec![Step::Write, Step::Grow];

        let mut other_node = neighbour;
        if !self.skips(Part::Migration, Check::Migrate) {
            match neighbour {
                None => self.skip(Check::Migrate, placement.subject(), Omission::NoOtherNode),
                Some(target) if can_migrate(hypervisor, storage) => {
                    steps.push(Step::Migrate(target));
                    other_node = Some(node);
                }
                Some(_) => self.skip(Check::Migrate, anywhere, Omission::Unsupported),
            }
        }
        steps
            .push(other_node.filter(|_| can_fail_over(storage)).map_or(Step::Kill, Step::Failover));

        if !self.skips(Part::Snapshots, Check::Snapshot) {
            if storage.has_snapshots() {
                steps.push(Step::Snapshot);
            } else {
                self.skip(Check::Snapshot, anywhere, Omission::NoSnapshots);
            }
        }
        steps.extend(self.repositories.iter().copied().map(Step::Backup));
        steps
    }

    /// A guest gets its CPU features from the node that starts it, so each ordered pair of types
    /// has its own guest, which also migrates back.
    fn add_processor_trials(&mut self) {
        if self.skips(Part::Migration, Check::Migrate) {
            return;
        }
        let site = self.site;
        let kind = |node: &Number| {
            let node = site.node(*node);
            (node.group, node.system.as_ref().map(|system| &system.processor))
        };
        let mut representatives = self.nodes.clone();
        representatives.sort_by_key(kind);
        representatives.dedup_by_key(|node| kind(node));
        for hypervisor in self.hypervisors.clone() {
            for &from in &representatives {
                let group = site.node(from).group;
                let is_other = |to: &&Number| **to != from && site.node(**to).group == group;
                for &to in representatives.iter().filter(is_other) {
                    let is_suitable = |storage| can_migrate(hypervisor, storage);
                    let Some(placement) =
                        self.place_anywhere(hypervisor, from, Some(to), is_suitable)
                    else {
                        let subject =
                            Subject { hypervisor: Some(hypervisor), ..Subject::default() };
                        self.skip(Check::ChangeProcessor, subject, Omission::Unsupported);
                        continue;
                    };
                    let steps =
                        vec![Step::Write, Step::ChangeProcessor(to), Step::ChangeProcessor(from)];
                    self.plan.guests.push(GuestTrial { placement, steps });
                }
            }
        }
    }
}
