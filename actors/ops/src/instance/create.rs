//! OP_INSTANCE_CREATE, and the [`Creation`] that clones and drills share with it.
//!
//! A creation is completed from its source, placed and planned. Its steps then make the disks, fill
//! them, register the instance and start it.

mod clone;
mod disks;
mod drill;
pub(crate) mod forthcoming;
pub(crate) mod inheritance;
mod log_lines;
mod mirrored;
mod nics;
mod placement;
mod sizes;
mod source;

use std::collections::BTreeSet;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::{ClusterState, not_known_fault};
use gantry_model::config::machine::Machine;
use gantry_model::config::{
    Address, AdminState, Cluster, Disk, DiskTemplate, Forthcoming, GuestSpec, Instance,
    InstanceSettings, Node,
};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NetworkUuid, NodeUuid, RunEpoch, Serial};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::InstanceCreate;
use gantry_model::params::{CLUSTER_ONLY_PARAMS, HvOverrides, HypervisorKind};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::tags::{check_tags, sorted_tags};
use gantry_model::units::MiB;
use serde::{Deserialize, Serialize};

pub(crate) use self::disks::{check_directory, check_disk, check_disk_size, create_disk_step};
use self::inheritance::{Inherited, missing};
use self::log_lines::{ignored_options, opening_lines};
pub(crate) use self::mirrored::create_replica_step;
use self::mirrored::{check_secondary, find_secondary, select_secondary};
use self::nics::{allocate_display_port, new_nics, reserve_addresses_step};
pub(crate) use self::sizes::check_sizes;
use self::source::backup::live;
use self::source::{Content, Source};
use super::checks::communication;
use super::checks::name::NameCheck;
use super::checks::nics::{address_locks, keep_locks};
use crate::os::OsScripts;
use crate::steps::allocator::{allocable_nodes, check_iallocator, locks_after_selection};
use crate::steps::disk_sizes::reads_as_zeros;
use crate::steps::machine::new_generation;
use crate::steps::mirror::Replicas;
use crate::steps::policy::check_policy;
use crate::steps::wipe::wipe_disks_steps;
use crate::steps::{allocator, cdrom, disk_sizes, guest, links, parameters};
use crate::{
    Hook, HookEnv, HookObject, HookStates, LogicalUnit, firewall, first_stage, image, one_stage,
    os, require_answer, require_fact,
};

/// The maximum number of disks of an instance.
const DISKS_MAX: usize = gantry_model::config::DISKS_MAX as usize;

/// The maximum disk size: 64 TiB, the most that QEMU and common file systems support in one image.
/// A larger size is most likely given in the wrong unit.
pub(crate) const DISK_SIZE_MAX: MiB = MiB(64 * 1024 * 1024);

/// A new instance on its way from the opcode to the plan.
struct Creation {
    /// The instance to create. `source` replaces its mode, and the fields that name the source.
    op: InstanceCreate,
    source: Source,
    /// The locks of the addresses that were requested, and not inherited.
    address_locks: Vec<(LockName, LockMode)>,
    /// Set once `op` has been completed from an original.
    inherited: Option<Inherited>,
    /// The line for the job log, once an allocator has selected the nodes.
    selection: Option<String>,
}

/// Everything that the steps of a creation need.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The new instance.
    instance: Instance,
    node: Node,
    /// The guest specification for the first start.
    spec: GuestSpec,
    content: Content,
    /// The OS scripts that install or import the instance.
    scripts: Option<OsScripts>,
    /// The steps that fetch the ISOs for the first start to the node.
    iso_steps: Vec<Step>,
    registration: Registration,
    /// With `no_install` the instance is not started, even if that is requested.
    starts: bool,
    wait_for_sync: bool,
    /// The maximum amount of memory that may be promised to the node's other instances if this one
    /// is to start.
    memory_limit: Option<MiB>,
    /// Whether the new disks are wiped.
    wipes_disks: bool,
    /// The addresses outside of networks that the job reserves.
    unmanaged_addresses: Vec<(NetworkUuid, Address)>,
    /// Whether the job has locks that it needed only to plan.
    has_spare_locks: bool,
    /// The locks that the job keeps until its end, besides those of the instance.
    lasting_locks: Vec<(LockName, LockMode)>,
    /// The first lines of the job log.
    notices: Vec<String>,
}

/// How the instance gets into the configuration.
#[derive(PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
enum Registration {
    Add,
    /// It is only a reservation, without disks.
    Reserve(Forthcoming),
    /// It replaces its reservation.
    Commit,
}

impl LogicalUnit for InstanceCreate {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        let source = Source::parse(self)?;
        forthcoming::check_arguments(self, &source)?;
        if self.commit { Ok(()) } else { check_values(self, &source) }
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        if self.commit {
            return forthcoming::commit_locks(self, stage, state);
        }
        Creation::parse(self, state)?.locks(stage, state)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        Creation::parse(self, state)?.facts(state)
    }

    fn more_rounds(&self) -> u32 {
        1 + u32::from(Source::parse(self).is_ok_and(|source| source.is_external()))
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        Creation::parse(self, state)
            .and_then(|new| new.more_facts(state, facts))
            .unwrap_or_default()
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        Creation::parse(self, state)?.check(state, facts)
    }

    fn hook(&self, state: &ClusterState, plan: Option<&Plan>) -> Option<Hook> {
        hook(state, plan, || Creation::parse(self, state))
    }

    fn hook_env(&self, states: &HookStates<'_>, plan: &Plan) -> HookEnv {
        plan.hook_env(states, self.start)
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        plan.steps(done).0
    }

    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(vec![plan.node.name.clone()])
    }
}

impl Creation {
    fn new(op: InstanceCreate, source: Source) -> Self {
        let address_locks = address_locks(op.nics.iter()).collect();
        Self { op, source, address_locks, inherited: None, selection: None }
    }

    fn parse(op: &InstanceCreate, state: &ClusterState) -> Result<Self, Fault> {
        let source = Source::parse(op)?;
        if !op.commit {
            return Ok(Self::new(op.clone(), source));
        }
        let op = forthcoming::complete_commit(op, state)?;
        check_values(&op, &source)?;
        Ok(Self::new(op, source))
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let op = &self.op;
        let instance = (LockName::instance(&op.instance_name), LockMode::Exclusive);
        let first = self.source.lock(state).into_iter().chain([instance]);
        let first = first.chain(self.firewall_locks(state));
        let networks = self.network_locks(state);
        if op.pnode.is_none() {
            if stage == 0 {
                return Ok(first_stage(first));
            }
            let mut locks = allocator::lock_all_nodes(state);
            let networks = networks.into_iter().map(|(name, mode)| (name, LockChange::Hold(mode)));
            locks.changes.extend(networks);
            return Ok(locks);
        }
        // A diskless instance only takes memory, which is checked again when the log entry is
        // applied. So such creations on one node need not wait for each other, and can share log
        // flushes.
        let is_diskless = op.disk_template == DiskTemplate::Diskless;
        let mode = if is_diskless { LockMode::Shared } else { LockMode::Exclusive };
        let nodes =
            guest::node_locks(named_nodes(op, state)?.into_iter()).map(|(name, _)| (name, mode));
        Ok(one_stage(first.chain(nodes).chain(networks)))
    }

    /// Asks about the original first, if there is one, because the other queries depend on it.
    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        check_enabled(self.op.disk_template, guest::cluster(state)?)?;
        self.source.original_queries(state)?.map_or_else(|| self.node_queries(state), Ok)
    }

    /// After the nodes, an external allocator is queried. Without one, the last round asks whether
    /// the node can run the guest, before its disks are created.
    fn more_facts(
        self,
        state: &ClusterState,
        facts: &Facts,
    ) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let creation = self.complete(state, facts)?;
        let op = &creation.op;
        let has_asked_nodes = facts.answers.iter().any(|(_, query, _)| *query == FactQuery::Node);
        if creation.inherited.is_some() && !has_asked_nodes {
            let mut queries = creation.node_queries(state)?;
            if matches!(creation.source, Source::Backup(_)) {
                queries.extend(missing::medium_queries(op, &queries));
            }
            return Ok(queries);
        }
        if op.pnode.is_none() {
            let choice = || placement::allocator_request(&creation, state, facts);
            let queries = allocator::external_query(op.iallocator.as_ref(), state, choice);
            if !queries.is_empty() {
                return Ok(queries);
            }
        }
        // Only the node can check the parameters of an external hypervisor, and network limits. The
        // limits of an export must not prevent an import that starts nothing.
        let checks_limits = !creation.source.is_external();
        let Plan { node, spec, starts, .. } = creation.place(state, facts)?.plan(state, facts)?;
        let needs_check = starts
            || spec.hvparams.provider().is_some()
            || (checks_limits && spec.limits.limits_network());
        Ok(Vec::from_iter(needs_check.then(|| (node.uuid, can_run_query(&spec)))))
    }

    fn check(self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        NameCheck::check(state, facts)?;
        let creation = self.complete(state, facts)?;
        if creation.inherited.is_some() {
            // If this fails, the nodes were never queried; report the same error.
            creation.node_queries(state)?;
        }
        let plan = creation.place(state, facts)?.plan(state, facts)?;
        state.check_network_owners(&plan.instance)?;
        if plan.content.live_restore().is_some() {
            live::check(&plan)?;
        }
        // The generated IDs depend on the time, so the node was queried about a guest with other
        // IDs. Find its answer by the kind of query.
        let mut answers = facts.answers.iter();
        let can_run_answer = answers.find(|(node, query, _)| {
            *node == plan.node.uuid && matches!(query, FactQuery::CanRun(_))
        });
        if let Some((_, _, answer)) = can_run_answer {
            require_fact(Some(answer), &plan.node)?;
        }
        Ok(plan)
    }

    /// Completes the opcode from the original, if there is one.
    fn complete(self, state: &ClusterState, facts: &Facts) -> Result<Self, Fault> {
        let Some(inherited) = self.source.inherit(&self.op, state, facts)? else { return Ok(self) };
        Ok(Self { op: inherited.op.clone(), inherited: Some(inherited), ..self })
    }

    fn node_queries(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let op = &self.op;
        let mut queries = Vec::from_iter(name_check(op).query(state));
        if op.pnode.is_none() {
            queries.extend(placement::facts(self, state)?);
            return Ok(queries);
        }
        let node = find_node(op, state)?;
        // Reject an unusable node before querying it, because it might not answer.
        check_node(node)?;
        let node = node.uuid;
        let defaults = guest::defaults(state, node)?;
        queries.extend(placement::queries(self, defaults).into_iter().map(|query| (node, query)));
        if let Some(secondary) = find_secondary(op, state)? {
            check_secondary(secondary, node)?;
            let defaults = guest::defaults(state, secondary.uuid)?;
            let secondary_queries =
                disks::queries(op, defaults).into_iter().chain([FactQuery::Node]);
            queries.extend(secondary_queries.map(|query| (secondary.uuid, query)));
        }
        Ok(queries)
    }

    /// Lets an allocator select the nodes, unless the opcode names them.
    fn place(mut self, state: &ClusterState, facts: &Facts) -> Result<Self, Fault> {
        let op = &self.op;
        if !op.commit && state.instance_by_name(&op.instance_name).is_some() {
            let text = format!("Instance '{}' is already in the cluster", op.instance_name);
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        }
        if op.pnode.is_none() {
            let choice = placement::allocator_request(&self, state, facts)?;
            let selected = choice
                .select_nodes()
                .map_err(|fault| placement::explain_failure(op, state, fault))?;
            self.selection = Some(choice.log_line(&op.instance_name, &selected));
            self.op.pnode = selected.first().cloned();
            self.op.snode = selected.get(1).cloned();
        }
        Ok(self)
    }

    /// Builds the plan and checks everything except whether the node can run the guest.
    fn plan(self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let op = &self.op;
        let cluster = guest::cluster(state)?;
        let node = find_node(op, state)?;
        check_node(node)?;
        let mut nic_warnings = Vec::new();
        let mut instance = self.new_instance(state, facts, node, &mut nic_warnings)?;
        super::settings::check_supported(&instance)?;
        crate::pci::guests::check_instance(state, &instance)?;
        crate::steps::affinity::check_consistent(state, &instance)?;
        let content = self.plan_content(state, facts, &mut instance, node)?;
        crate::steps::exclusive::check(state, instance.nodes(), &instance.disks)?;
        links::assign_links(state, facts, &mut instance)?;
        instance.machine = instance.placed_machine(&cluster.hvparams_of(&instance));
        let mut spec = guest::spec(state, &instance, RunEpoch(instance.run_epoch.0 + 1))?;
        guest::check_parameters(cluster, &instance)?;
        if !op.ignore_ipolicy {
            check_policy(guest::defaults(state, node.uuid)?, &instance)?;
        }
        os::check_allowed(state, &instance.os).and(image::check_parameters(cluster, &instance))?;
        if let Some(inherited) = &self.inherited {
            inherited.apply(&mut instance, cluster);
            spec = guest::spec(state, &instance, spec.epoch)?;
        }
        if op.boot_cdrom {
            cdrom::boot_once(&mut spec)?;
        }
        crate::steps::profile::require_certificates(op, &mut spec);
        let starts = op.start && !op.forthcoming && (!op.no_install || op.boot_cdrom);
        let scripts = self.plan_scripts(state, facts, &instance, node)?;
        let helper = scripts.as_ref().and_then(|scripts| scripts.helper.as_ref());
        spec.epoch = helper.map_or(spec.epoch, os::HelperGuest::next_epoch);
        check_hypervisor(node, &spec, facts)?;
        let spare = starts.then(|| guest::check_memory(state, facts, node, &spec));
        if starts {
            crate::pci::guests::check_free(state, node, Some(spec.instance), &spec.pci_demand())?;
        }
        let limit =
            |spare: MiB| MiB(gantry_engine::memory::reserved_memory(state, node.uuid).0 + spare.0);
        // Other jobs can take the memory while the node lock is shared, or is released for a resync
        // or a script.
        let is_unlocked = op.disks.is_empty()
            || instance.secondary.is_some()
            || scripts.is_some()
            || self.inherited.is_some();
        let memory_limit = spare.transpose()?.filter(|_| is_unlocked).map(limit);
        let iso_steps = if op.start { cdrom::fetch_steps(state, &spec, node)? } else { Vec::new() };
        let mut notices = Vec::from_iter(self.selection.clone());
        let registration = if op.forthcoming {
            let file_storage_dir = op.file_storage_dir.clone();
            Registration::Reserve(Forthcoming { disks: op.disks.clone(), file_storage_dir })
        } else {
            notices.extend(ignored_options(op, &instance, starts));
            if op.commit { Registration::Commit } else { Registration::Add }
        };
        notices.extend(self.inherited.iter().flat_map(|inherited| inherited.warnings.clone()));
        notices.extend(nic_warnings);
        notices.extend(crate::steps::affinity::warnings(state, &instance, node.uuid));
        let has_networks = instance.nics.iter().any(|nic| nic.network.is_some());
        Ok(Plan {
            wait_for_sync: op.wait_for_sync,
            wipes_disks: cluster.settings.prealloc_wipe_disks && content.allows_wipe(),
            unmanaged_addresses: self.unmanaged_addresses(),
            has_spare_locks: has_networks || self.selection.is_some() || self.inherited.is_some(),
            lasting_locks: self.lasting_locks(state, &instance),
            node: node.as_ref().clone(),
            instance,
            spec,
            content,
            scripts,
            iso_steps,
            registration,
            starts,
            memory_limit,
            notices,
        })
    }

    fn new_instance(
        &self,
        state: &ClusterState,
        facts: &Facts,
        node: &Node,
        nic_warnings: &mut Vec<String>,
    ) -> Result<Instance, Fault> {
        let op = &self.op;
        let cluster = guest::cluster(state)?;
        let reserved = op.commit.then(|| forthcoming::find(op, state)).transpose()?;
        let secondary = select_secondary(op, state, node, facts)?;
        let hvparams = choose_hypervisor(op, cluster)?;
        let nics = match reserved {
            Some(reserved) => reserved.nics.clone(),
            None => new_nics(self, hvparams.kind(), node.uuid, state, facts, nic_warnings)?,
        };
        disks::check_free_space(op, state, node, facts)?;
        let effective = parameters::effective_hvparams(op, &hvparams, cluster);
        let network_port = allocate_display_port(state, &effective, facts)?;
        let new_uuid = InstanceUuid(guest::derive_uuid(facts, "instance", 0));
        let uuid = reserved.map_or(new_uuid, |reserved| reserved.uuid);
        let machine = if state.adoption.is_some() {
            Machine::for_ganeti()
        } else {
            Machine::new(new_generation(facts))
        };
        Ok(Instance {
            uuid,
            name: op.instance_name.clone(),
            primary: node.uuid,
            secondary,
            hvparams,
            beparams: op.beparams.clone(),
            os: op.os_type.clone().unwrap_or_default(),
            osparams: op.osparams.clone(),
            osparams_private: op.osparams_private.clone(),
            disk_template: op.disk_template,
            disks: disks::new_disks(op, guest::defaults(state, node.uuid)?, uuid, facts)?,
            nics,
            admin_state: AdminState::Down,
            // Moving the reservation to other nodes has used epochs.
            run_epoch: reserved.map_or(RunEpoch(0), Instance::last_epoch),
            async_replica: None,
            former_addresses: Vec::new(),
            suspension: None,
            grants: Default::default(),
            open_migration: None,
            unstopped: BTreeSet::new(),
            settings: requested_settings(op)?,
            snapshots: Vec::new(),
            ctime: facts.now,
            mtime: facts.now,
            serial: Serial(1),
            tags: sorted_tags(&op.tags),
            network_port: reserved.and_then(|reserved| reserved.network_port).or(network_port),
            machine,
            deleted: None,
            profile: op.profile,
            forthcoming: None,
        })
    }

    fn lasting_locks(
        &self,
        state: &ClusterState,
        instance: &Instance,
    ) -> Vec<(LockName, LockMode)> {
        // A network without a reserved address could be removed, so keep its lock.
        let networks = instance.nics.iter().filter(|nic| nic.addresses().next().is_none());
        let networks: BTreeSet<_> = networks.filter_map(|nic| nic.network).collect();
        let mut locks = self.address_locks.clone();
        locks.extend(networks.into_iter().map(|uuid| (LockName::network(uuid), LockMode::Shared)));
        locks.extend(self.source.lock(state));
        locks.extend(firewall::locks::for_nics(&instance.nics));
        locks
    }
}

impl Plan {
    /// Returns the steps, and the fault of one that has failed and ends them early.
    fn steps(&self, done: &[StepRecord]) -> (Vec<Step>, Option<Fault>) {
        if let Registration::Reserve(planned) = &self.registration {
            let step =
                forthcoming::reserve_step(self.instance.clone(), planned.clone(), &self.notices);
            return (vec![step], None);
        }
        let sized = disk_sizes::with_allocated_sizes(&self.instance, done);
        let mut steps = Vec::from_iter(self.scripts.as_ref().and_then(OsScripts::verify_step));
        steps.extend(self.disk_steps());
        steps.extend(self.wipe_steps(&sized, done));
        let (fill, fault) = self.content.steps(self, done, steps.len());
        steps.extend(fill);
        if fault.is_none() {
            steps.extend(self.iso_steps.iter().cloned());
            steps.extend(self.last_steps(self.register_step(&sized), done));
        }
        (keep_locks(steps, &self.lasting_locks), fault)
    }

    /// Returns the steps that make each disk on all its nodes, after reserving what other jobs
    /// could take meanwhile.
    fn disk_steps(&self) -> Vec<Step> {
        let instance = &self.instance;
        if instance.disks.is_empty() {
            return Vec::new();
        }
        let addresses =
            reserve_addresses_step(self).filter(|_| self.registration == Registration::Add);
        let mut steps = Vec::from_iter(addresses);
        steps.extend(links::reserve_ports_step(instance, instance.disks.iter(), None));
        for disk in &instance.disks {
            steps.push(self.content.disk_step(self, disk));
            steps.extend(instance.secondary.map(|node| create_replica_step(instance, node, disk)));
        }
        steps[0].log_message = Some(opening_lines(self));
        steps[0].keeps =
            self.has_spare_locks.then(|| locks_after_selection(&instance.name, instance.nodes()));
        steps
    }

    /// Disks that already read as zeros are not wiped. `sized` has their allocated sizes.
    fn wipe_steps(&self, sized: &Instance, done: &[StepRecord]) -> Vec<Step> {
        if !self.wipes_disks {
            return Vec::new();
        }
        let node = self.node.uuid;
        let dirty = sized.disks.iter().filter(|disk| !reads_as_zeros(disk, done));
        let wipes = wipe_disks_steps(dirty.map(|disk| sized.volume(disk, node)), &self.node);
        Replicas::for_node(&self.instance, node).wrap_in_promotion(wipes)
    }

    /// Whether a new disk reads as zeros by the time its content is written.
    fn is_blank(&self, disk: &Disk, done: &[StepRecord]) -> bool {
        self.wipes_disks || reads_as_zeros(disk, done)
    }

    /// Returns the step that adds the instance. It settles: the instance stays if its start fails.
    fn register_step(&self, instance: &Instance) -> Step {
        let mut deltas = Vec::new();
        if self.registration == Registration::Commit {
            deltas.push(ConfigDelta::InstanceRemove { instance: instance.uuid });
        }
        let node = instance.primary;
        deltas.extend(self.memory_limit.map(|limit| ConfigDelta::MemoryCheck { node, limit }));
        deltas.push(ConfigDelta::InstanceAdd(Box::new(instance.clone())));
        if !self.unmanaged_addresses.is_empty() {
            let addresses = self.unmanaged_addresses.clone();
            deltas.push(ConfigDelta::AddressesRelease { instance: instance.uuid, addresses });
        }
        let name = &instance.name;
        let mut lines = Vec::from_iter(instance.disks.is_empty().then(|| opening_lines(self)));
        lines.push(format!("adding instance {name} to cluster config"));
        lines.push("adding disks to cluster config".to_owned());
        Step::new(format!("add instance {name}"), StepAction::Config(deltas))
            .keep_locks(kept_locks(instance, false))
            .settles()
            .with_message(lines.join("\n"))
    }

    /// Returns the steps that wait for the replicas, `register` the instance and start it.
    fn last_steps(&self, mut register: Step, done: &[StepRecord]) -> Vec<Step> {
        let instance = &self.instance;
        let secondary = instance.secondary.filter(|_| self.wait_for_sync);
        let sync = |node| Replicas::for_node(instance, node).await_full_sync_steps(instance, done);
        let mut steps = secondary.map(sync).unwrap_or_default();
        if let Some(restore) = self.content.live_restore() {
            return [live::steps(restore, self, register, done), steps].concat();
        }
        if let Some(message) = register.log_message.as_mut().filter(|_| secondary.is_some()) {
            *message = format!("{}\n{message}", mirrored::in_sync_message(instance));
        }
        steps.push(register);
        steps.extend(self.content.removal_step());
        if self.starts {
            steps.push(begin_first_run_step(self));
            let start = guest::start_step(&self.spec, &self.node, false);
            steps.push(start.with_message("* starting instance..."));
        }
        steps
    }

    /// As in Ganeti, `INSTANCE_STATUS` says whether the instance is to be started, in both phases.
    fn hook_env(&self, states: &HookStates<'_>, start: bool) -> HookEnv {
        let env = HookEnv::for_instance(states.before, &self.instance);
        self.content.hook_env(env.set_flag("INSTANCE_STATUS", start).set("ADD_MODE", "create"))
    }
}

fn name_check(op: &InstanceCreate) -> NameCheck<'_> {
    NameCheck { name: &op.instance_name, name_check: op.name_check, ip_check: op.ip_check }
}

fn requested_settings(op: &InstanceCreate) -> Result<InstanceSettings, Fault> {
    super::settings::with_changes(InstanceSettings::default(), op.settings.as_ref())
}

/// Checks the argument values. An import checks them again after filling them in from its export.
fn check_values(op: &InstanceCreate, source: &Source) -> Result<(), Fault> {
    name_check(op).check_arguments()?;
    if !(source.is_external() && op.disks.is_empty()) {
        disks::check_arguments(op)?;
    }
    mirrored::check_arguments(op)?;
    check_iallocator(op.iallocator.as_ref(), &[&op.pnode, &op.snode])?;
    if op.group_name.is_some() && op.pnode.is_some() {
        let text = "group_name and pnode are both given: a node is already in a group";
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    check_sizes(&op.beparams)?;
    requested_settings(op)?;
    check_tags(&op.tags).map_err(|error| Fault::new(FaultCode::InvalidTag, error.to_string()))?;
    if let Some(kind) = op.hypervisor {
        parse_hvparams(op, kind)?;
    }
    nics::check_arguments(&op.nics)?;
    source.check_os(op)
}

/// Returns the query that asks whether a node can run the guest. It leaves out the disks and the
/// stored ISOs, which the job brings there.
fn can_run_query(spec: &GuestSpec) -> FactQuery {
    TypedQuery::can_run(GuestSpec { disks: Vec::new(), ..cdrom::spec_for_query(spec) }).into()
}

fn hook(
    state: &ClusterState,
    plan: Option<&Plan>,
    creation: impl FnOnce() -> Result<Creation, Fault>,
) -> Option<Hook> {
    let nodes: Vec<NodeUuid> = match plan {
        Some(plan) => plan.instance.nodes().collect(),
        None => match creation().ok()?.op {
            op if op.pnode.is_some() => named_nodes(&op, state).ok()?,
            // The allocator may select any of these nodes.
            _ => allocable_nodes(state).iter().map(|node| node.uuid).collect(),
        },
    };
    let nodes = state.master.into_iter().chain(nodes).collect();
    Some(Hook::for_nodes("instance-add", HookObject::Instance, nodes))
}

fn named_nodes(op: &InstanceCreate, state: &ClusterState) -> Result<Vec<NodeUuid>, Fault> {
    let secondary = find_secondary(op, state)?.map(|node| node.uuid);
    Ok([find_node(op, state)?.uuid].into_iter().chain(secondary).collect())
}

/// Checks each hypervisor parameter alone. Conflicts between them depend on the cluster's
/// defaults and are checked later.
fn parse_hvparams(op: &InstanceCreate, kind: HypervisorKind) -> Result<HvOverrides, Fault> {
    match op.hvparams.names().find(|name| CLUSTER_ONLY_PARAMS.contains(name)) {
        Some(name) => {
            let text = format!("parameter {name} can only be set for the whole cluster");
            Err(Fault::new(FaultCode::WrongInput, text))
        }
        None => op.hvparams.to_overrides(kind).map_err(|error| guest::param_fault(&error)),
    }
}

fn find_node<'a>(
    op: &InstanceCreate,
    state: &'a ClusterState,
) -> Result<&'a std::sync::Arc<Node>, Fault> {
    let Some(name) = &op.pnode else {
        return Err(Fault::new(FaultCode::InternalError, "no node has been chosen"));
    };
    state.node_by_name(name).ok_or_else(|| not_known_fault("Node", name.as_str()))
}

fn check_node(node: &Node) -> Result<(), Fault> {
    let problem = if node.offline {
        "offline"
    } else if node.drained {
        "drained"
    } else if !node.vm_capable {
        "non-vm_capable"
    } else {
        return Ok(());
    };
    let text = format!("Cannot use {problem} primary node '{}'", node.name);
    Err(Fault::new(FaultCode::WrongState, text))
}

fn choose_hypervisor(op: &InstanceCreate, cluster: &Cluster) -> Result<HvOverrides, Fault> {
    let Some(kind) = op.hypervisor.or(cluster.enabled_hypervisors.first().copied()) else {
        return Err(Fault::new(FaultCode::WrongState, "no hypervisor is enabled"));
    };
    if op.profile.is_some() && kind != HypervisorKind::Kvm {
        let text = format!("profile needs hypervisor kvm, not {kind}");
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    if op.instance_communication {
        communication::check_hypervisor(kind)?;
    }
    if cluster.enabled_hypervisors.contains(&kind) {
        return parse_hvparams(op, kind);
    }
    let enabled: Vec<&str> =
        cluster.enabled_hypervisors.iter().copied().map(HypervisorKind::as_str).collect();
    let enabled = enabled.join(",");
    let text = format!("Selected hypervisor ({kind}) not enabled in the cluster ({enabled})");
    Err(Fault::new(FaultCode::WrongState, text))
}

pub(crate) fn check_enabled(template: DiskTemplate, cluster: &Cluster) -> Result<(), Fault> {
    if cluster.enabled_disk_templates.contains(&template) {
        return Ok(());
    }
    let enabled: Vec<&str> =
        cluster.enabled_disk_templates.iter().copied().map(DiskTemplate::as_str).collect();
    let text = format!(
        "Disk template '{template}' is not enabled in cluster. Enabled disk templates are: {}",
        enabled.join(",")
    );
    Err(Fault::new(FaultCode::WrongState, text))
}

/// Checks that the node has the hypervisor, even if the guest is not started now.
fn check_hypervisor(node: &Node, spec: &GuestSpec, facts: &Facts) -> Result<(), Fault> {
    let info = require_answer(facts, node, &TypedQuery::node())?;
    let kind = spec.hvparams.kind();
    if !info.hypervisors.iter().any(|(known, _)| *known == kind) {
        let text = format!("node {} has no usable hypervisor {kind}", node.name);
        return Err(Fault::new(FaultCode::EnvironmentError, text));
    }
    Ok(())
}

/// Returns the locks to keep: the instance's, and with `node_res` the nodes' resource locks.
///
/// As in Ganeti, the node locks are released once the disks exist, and the resource locks once the
/// image is written.
fn kept_locks(instance: &Instance, node_res: bool) -> Vec<(LockName, LockMode)> {
    let mut kept = vec![
        (LockName::bgl(), LockMode::Shared),
        (LockName::instance(&instance.name), LockMode::Exclusive),
    ];
    if node_res {
        let resources = instance.nodes().map(LockName::node_res);
        kept.extend(resources.map(|name| (name, LockMode::Exclusive)));
    }
    kept
}

fn begin_first_run_step(plan: &Plan) -> Step {
    let start = InstanceChange::Start { epoch: plan.spec.epoch, remember: true };
    let action = guest::change_action(plan.instance.uuid, plan.instance.serial, start);
    Step::new("begin the first run of the instance", action)
}

#[cfg(test)]
mod tests;
