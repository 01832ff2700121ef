//! Gives the new disks of a clone the content that the source's disks had at one moment.

use gantry_engine::state::ClusterState;
use gantry_model::config::{
    Disk, DiskTemplate, FirmwareDisk, Instance, Node, SNAPSHOTS_MAX, Snapshot, SnapshotState,
    Volume,
};
use gantry_model::errors::Fault;
use gantry_model::ids::{NodeUuid, SnapshotUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord, StepResult};
use gantry_model::opcodes::InstanceClone;
use gantry_model::rpc::calls::{
    CloneAction, DiskClone, DiskOffer, DiskVersion, InstanceCapture, SnapshotAction,
};
use gantry_model::rpc::facts::{FactQuery, Facts};
use gantry_model::units::MiB;
use serde::{Deserialize, Serialize};

use super::Content;
use crate::backup::export::{find_capture_obstacle, snapshot_pairs};
use crate::instance::create::inheritance::{self, Inherited};
use crate::instance::create::kept_locks;
use crate::instance::snapshots::SnapshotPlan;
use crate::steps::activation::activation_steps;
use crate::steps::disk_damage::check_intact;
use crate::steps::disk_sizes::{self, allocated_disk, initial_content, reads_as_zeros};
use crate::steps::growth::check_finished;
use crate::steps::guest;
use crate::steps::live_copy;
use crate::steps::mirror::Replicas;
use crate::steps::transfer::{CopyRoute, LocalCopy, Transfer};
use crate::steps::wipe::{split_into_chunks, wipe_chunks_steps};
use crate::wrong_state;

/// The instance that is cloned.
pub(crate) struct CloneSource {
    op: InstanceClone,
    /// It has only those disks whose content the clone gets. They become the first disks of the
    /// clone, in the same order.
    pub(crate) instance: Instance,
}

/// What the content is read from.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
enum Origin {
    /// The disks of a stopped guest.
    Disks,
    /// The snapshot that the opcode names.
    Snapshot(SnapshotUuid),
    /// A snapshot that the job takes and removes. It is listed as incomplete meanwhile.
    OwnSnapshot(Box<SnapshotPlan>),
    /// Temporary snapshots as for an export, each with its disk.
    Capture(Vec<(Volume, Volume)>),
}

/// How the disks of a clone are filled.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Filling {
    /// The source, with only the disks that are cloned.
    source: Instance,
    /// The node that reads them: the clone's node if it can, or else the source's.
    reader: Node,
    route: CopyRoute,
    origin: Origin,
    /// Whether the cluster wipes new disks.
    wipes: bool,
}

fn plan_own_snapshot(
    facts: &Facts,
    original: &Instance,
    source: &Instance,
) -> Result<Origin, Fault> {
    if original.snapshots.len() >= SNAPSHOTS_MAX {
        return Err(wrong_state(format!(
            "instance {} has {SNAPSHOTS_MAX} snapshots, and a clone needs one more; remove one, or \
             clone one of them",
            original.name
        )));
    }
    let uuid = guest::derive_uuid(facts, "snapshot", 0);
    let snapshot = Snapshot {
        uuid: SnapshotUuid(uuid),
        name: format!("clone-{:08x}", uuid.as_fields().0),
        ctime: facts.now,
        disks: source.disks.iter().map(|disk| disk.uuid).collect(),
        state: SnapshotState::Incomplete,
        capture: None,
        cloud_init_id: original.machine.identity.cloud_init_id,
        is_scheduled: false,
        memory_on: None,
        missing_on: Default::default(),
    };
    Ok(Origin::OwnSnapshot(Box::new(SnapshotPlan { instance: original.clone(), snapshot })))
}

/// Whether a snapshot can be cheaper than a copy of the disk.
fn may_share_blocks(template: DiskTemplate) -> bool {
    template.has_snapshots() && !template.features().snapshots_are_volumes
}

fn choose_origin(
    op: &InstanceClone,
    state: &ClusterState,
    facts: &Facts,
    source: &Instance,
    clone: &Instance,
) -> Result<Origin, Fault> {
    let original = guest::find(state, &op.instance_name)?;
    if let Some(name) = &op.snapshot_name {
        return Ok(Origin::Snapshot(SnapshotPlan::find(original, name)?.snapshot.uuid));
    }
    let node = guest::primary(state, source)?;
    let template = source.disk_template;
    guest::check_not_running_elsewhere(state, facts, source, None)?;
    if guest::reported_guest(facts, source, node)?.is_none() {
        if template.features().clones_need_snapshot && clone.disk_template == template {
            return plan_own_snapshot(facts, original, source);
        }
        return Ok(Origin::Disks);
    }
    let kind = source.hypervisor();
    let can_pause = live_copy::is_supported(source);
    if can_pause && may_share_blocks(template) {
        return plan_own_snapshot(facts, original, source);
    }
    let obstacle = if !can_pause && source.disks.len() > 1 {
        Some(format!("hypervisor {kind} cannot hold it while several disks are captured"))
    } else {
        find_capture_obstacle(facts, source, node)?
    };
    if let Some(reason) = obstacle {
        return Err(wrong_state(format!(
            "instance {} cannot be cloned while it runs, because {reason}; shut it down first",
            source.name
        )));
    }
    Ok(Origin::Capture(snapshot_pairs(source).unwrap_or_default()))
}

/// Returns the position and the fault of the first step that had to succeed and has failed.
fn find_failure(steps: &[Step], records: &[StepRecord]) -> Option<(usize, Fault)> {
    steps.iter().zip(records).enumerate().find_map(|(index, (step, record))| match &record.result {
        Some(StepResult::Failed(fault)) if !step.may_fail => Some((index, fault.clone())),
        _ => None,
    })
}

fn is_shared(disk: &Disk, done: &[StepRecord]) -> bool {
    done.iter().any(|record| {
        record.call::<DiskClone>().is_some_and(|call| call.disk.uuid == disk.uuid)
            && record.answer::<DiskClone>() == Some(&true)
    })
}

impl CloneSource {
    pub(crate) fn find(op: &InstanceClone, state: &ClusterState) -> Result<Self, Fault> {
        let mut source = Instance::clone(guest::find(state, &op.instance_name)?);
        check_finished(&source)?;
        if let Some(name) = &op.snapshot_name {
            let found = SnapshotPlan::find(&source, name)?;
            found.check_readable()?;
            source.disks.retain(|disk| found.snapshot.disks.contains(&disk.uuid));
        } else {
            check_intact(&source)?;
        }
        if op.new_tpm {
            source.disks.retain(|disk| disk.firmware() != Some(FirmwareDisk::Tpm));
        }
        Ok(Self { op: op.clone(), instance: source })
    }

    pub(super) fn lock(&self) -> (LockName, LockMode) {
        (LockName::instance(&self.op.instance_name), LockMode::Exclusive)
    }

    pub(super) fn queries(
        &self,
        state: &ClusterState,
    ) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let source = &self.instance;
        let mut queries = guest::all_guest_queries(state, source)?;
        queries.extend(disk_sizes::queries(source));
        queries.extend(Replicas::for_node(source, source.primary).queries());
        let has_provider = source.disks.iter().any(|disk| disk.location.provider().is_some());
        queries.extend(has_provider.then_some((source.primary, FactQuery::Providers)));
        Ok(queries)
    }

    /// Completes the creation with the sizes that the source's node has reported.
    pub(super) fn inherit(&self, state: &ClusterState, facts: &Facts) -> Result<Inherited, Fault> {
        let node = guest::primary(state, &self.instance)?;
        let measured = disk_sizes::with_actual_sizes(facts, node, &self.instance)?;
        inheritance::for_clone(&self.op, &measured, state)
    }

    /// Checks that the source can be read for `clone`, whose primary is `node`.
    pub(super) fn plan(
        &self,
        state: &ClusterState,
        facts: &Facts,
        clone: &Instance,
        node: &Node,
    ) -> Result<Content, Fault> {
        let source = &self.instance;
        let template = source.disk_template;
        if !inheritance::holds_data(template) {
            return Ok(Content::Empty);
        }
        let origin = choose_origin(&self.op, state, facts, source, clone)?;
        let source_node: &Node = guest::primary(state, source)?;
        // Only a node that uses this storage itself is known to reach it.
        let is_reachable = template.is_reachable_everywhere()
            && template.has_snapshots()
            && template == clone.disk_template
            && source_node.group == node.group;
        let reader = if is_reachable { node } else { source_node };
        let wipes = guest::cluster(state)?.settings.prealloc_wipe_disks;
        let route = CopyRoute::new(state, reader, node);
        let filling =
            Filling { source: source.clone(), reader: reader.clone(), route, origin, wipes };
        Ok(Content::Clone(Box::new(filling)))
    }
}

impl Filling {
    fn version(&self) -> DiskVersion {
        match &self.origin {
            Origin::Disks => DiskVersion::Current,
            Origin::Snapshot(id) => DiskVersion::Snapshot(*id),
            Origin::OwnSnapshot(plan) => DiskVersion::Snapshot(plan.snapshot.uuid),
            Origin::Capture(_) => DiskVersion::Captured,
        }
    }

    /// The volumes that are read, in the order of the clone's disks.
    fn volumes(&self) -> Vec<Volume> {
        match &self.origin {
            Origin::Capture(pairs) => pairs.iter().map(|(_, snapshot)| snapshot.clone()).collect(),
            _ => self.source.volumes(self.source.primary),
        }
    }

    fn close_action(&self, from: &Volume) -> StepAction {
        let withdraw = DiskOffer { disk: from.clone(), version: self.version(), to: None };
        StepAction::call(self.reader.uuid, withdraw)
    }

    /// Returns the steps, which follow the first `n_before` of the opcode, and the fault of a copy
    /// that has failed and ends them early.
    pub(super) fn steps(
        &self,
        clone: &Instance,
        done: &[StepRecord],
        n_before: usize,
    ) -> (Vec<Step>, Option<Fault>) {
        let node = self.source.primary;
        let copies = self.write_steps(clone, done);
        let mut closes = Vec::new();
        for from in self.volumes() {
            let name = format!("release disk {} of the source", from.index);
            closes.push(Step::new(name, self.close_action(&from)).may_fail());
        }
        let mut fault = None;
        let mut steps = match &self.origin {
            Origin::Disks => {
                let mut steps = Replicas::for_node(&self.source, node).wrap_in_promotion(copies);
                steps.extend(closes);
                steps.extend(detach_steps(&self.source, self.reader.uuid));
                steps
            }
            Origin::Snapshot(_) => [copies, closes].concat(),
            Origin::OwnSnapshot(plan) => {
                let records = done.get(n_before..).unwrap_or_default();
                let steps;
                (steps, fault) = own_snapshot_steps(plan, copies, closes, records);
                steps
            }
            Origin::Capture(pairs) => {
                let instance = self.source.uuid;
                let hypervisor = self.source.hypervisor();
                let capture = |take| {
                    let call = InstanceCapture { instance, hypervisor, disks: pairs.clone(), take };
                    StepAction::call(node, call)
                };
                let take = Step::new("take snapshots", capture(true)).undone_by(capture(false));
                let remove = Step::new("remove the snapshots", capture(false));
                [vec![take], copies, closes, vec![remove]].concat()
            }
        };
        // Other jobs can use the nodes during the copy.
        if let Some(first) = steps.first_mut() {
            first.keeps = Some(kept_locks(clone, false));
        }
        (steps, fault)
    }

    /// Returns the steps that write to the clone's disks.
    fn write_steps(&self, clone: &Instance, done: &[StepRecord]) -> Vec<Step> {
        let node = clone.primary;
        let volumes = self.volumes();
        let mut steps = Vec::new();
        for (position, disk) in clone.disks.iter().enumerate() {
            let from = volumes.get(position);
            // A disk without a source is for firmware, which must never find another guest's state.
            if !reads_as_zeros(disk, done) && (self.wipes || from.is_none()) {
                let allocated = clone.volume(&allocated_disk(disk, done), node);
                let start = if from.is_some() { disk.size } else { MiB(0) };
                steps.extend(wipe_chunks_steps(&allocated, start, node));
            }
            match from {
                Some(from) if self.reader.uuid == node => {
                    steps.extend(self.local_steps(clone, disk, from, done));
                }
                Some(from) => {
                    let transfer = Transfer {
                        route: &self.route,
                        from: from.clone(),
                        version: self.version(),
                        to: clone.volume(disk, node),
                        content: initial_content(disk, done),
                    };
                    steps.extend(transfer.steps(done));
                }
                None => {}
            }
        }
        let mut steps = Replicas::for_node(clone, node).wrap_in_promotion(steps);
        steps.extend(detach_steps(clone, node));
        steps
    }

    /// Returns the steps that share the blocks of a disk or, if that is not possible, copy them.
    fn local_steps(
        &self,
        clone: &Instance,
        disk: &Disk,
        from: &Volume,
        done: &[StepRecord],
    ) -> Vec<Step> {
        let node = clone.primary;
        let index = disk.index;
        let version = self.version();
        let template = disk.template();
        let mut steps = Vec::new();
        if template == from.template()
            && may_share_blocks(template)
            && version != DiskVersion::Captured
        {
            let action = CloneAction::Share { owner: clone.name.clone() };
            let share =
                DiskClone { disk: clone.volume(disk, node), from: from.clone(), version, action };
            let share = StepAction::call(node, share);
            let step = Step::new(format!("share the blocks of disk {index}"), share);
            steps.push(step.with_message(format!("* cloning disk {index}")));
            if is_shared(disk, done) {
                return steps;
            }
        }
        let copy = LocalCopy {
            node,
            from: from.clone(),
            version,
            to: clone.volume(disk, node),
            content: initial_content(disk, done),
        };
        steps.extend(copy.steps(split_into_chunks(MiB(0), disk.size)));
        steps
    }
}

/// A copy leaves its disks attached, which on shared storage would outlast a failover.
fn detach_steps(instance: &Instance, node: NodeUuid) -> Vec<Step> {
    if !instance.disk_template.is_reachable_everywhere() {
        return Vec::new();
    }
    activation_steps(instance, node, false).into_iter().map(Step::may_fail).collect()
}

/// Puts `copies` between taking and removing the job's own snapshot. `records` begins with the
/// first of these steps.
///
/// A failure is cleaned up by forward steps instead of undos, because the snapshot must stay listed
/// if its removal fails too. The opcode fails afterwards, which removes the new disks.
fn own_snapshot_steps(
    plan: &SnapshotPlan,
    copies: Vec<Step>,
    closes: Vec<Step>,
    records: &[StepRecord],
) -> (Vec<Step>, Option<Fault>) {
    let name = &plan.snapshot.name;
    let remove = plan.call(SnapshotAction::Remove);
    let take = Step::new(format!("take snapshot {name}"), plan.call(SnapshotAction::Take));
    let mut work = vec![take.undone_if_canceled(remove.clone())];
    work.extend(copies);
    let failure = find_failure(&work, records.get(1..).unwrap_or_default());
    if let Some((index, _)) = &failure {
        work.truncate(index + 1);
    }
    let mark = plan.mark_step(SnapshotState::Incomplete);
    let mut steps = vec![mark.undone_if_canceled(plan.forget_step().action)];
    steps.extend(work.into_iter().map(Step::may_fail));
    steps.extend(closes);
    steps.push(Step::new(format!("remove snapshot {name}"), remove));
    steps.push(plan.forget_step());
    (steps, failure.map(|(_, fault)| fault))
}
