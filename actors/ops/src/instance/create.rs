//! OP_INSTANCE_CREATE: creates an instance, or imports or restores one.

mod clone;
#[path = "create/source/install.rs"]
mod content;
mod disks;
mod drill;
pub(crate) mod forthcoming;
#[path = "create/source/export.rs"]
mod import;
pub(crate) mod inheritance;
#[path = "create/source/backup/live.rs"]
mod live;
mod log_lines;
mod mirrored;
mod nics;
mod placement;
mod sizes;

use std::collections::{BTreeMap, BTreeSet};

use gantry_engine::jobs::LockStage;
use gantry_engine::state::{ClusterState, not_known_fault};
use gantry_model::config::machine::Machine;
use gantry_model::config::os::OsScript;
use gantry_model::config::{
    AdminState, Cluster, Defaults, Disk, DiskLocation, DiskTemplate, GuestSpec, Instance, Node,
};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NodeUuid, RunEpoch, Serial};
use gantry_model::jobs::locks::{LockChange, LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::NodeName;
use gantry_model::opcodes::InstanceCreate;
use gantry_model::params::{CLUSTER_ONLY_PARAMS, HvOverrides, HypervisorKind};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::tags::{check_tags, sorted_tags};
use gantry_model::units::MiB;
use serde::{Deserialize, Serialize};

pub(crate) use self::disks::{check_directory, check_disk, check_disk_size, create_disk_step};
use self::import::{Import, is_import};
use self::inheritance::missing;
use self::log_lines::opening_lines;
pub(crate) use self::mirrored::create_replica_step;
use self::mirrored::{check_secondary, find_secondary, select_secondary};
use self::nics::{allocate_display_port, check_arguments, new_nics, reserve_addresses_step};
pub(crate) use self::sizes::check_sizes;
use super::checks::communication;
use super::checks::name::NameCheck;
use super::checks::nics::{address_locks, keep_locks, network_locks};
use crate::os::OsScripts;
use crate::steps::allocator::{allocable_nodes, check_iallocator, locks_after_selection};
use crate::steps::disk_sizes::reads_as_zeros;
use crate::steps::imaging::InstallImage;
use crate::steps::machine::new_generation;
use crate::steps::mirror::Replicas;
use crate::steps::policy::check_policy;
use crate::steps::wipe::wipe_disks_steps;
use crate::steps::{allocator, cdrom, disk_sizes, guest, links, parameters};
use crate::{
    Hook, HookEnv, HookObject, HookStates, LogicalUnit, firewall, image, one_stage, os,
    require_answer, require_fact,
};

/// The maximum number of disks of an instance.
const DISKS_MAX: usize = gantry_model::config::DISKS_MAX as usize;

/// The maximum disk size: 64 TiB, the most that QEMU and common file systems support in one image.
/// A larger size is most likely given in the wrong unit.
pub(crate) const DISK_SIZE_MAX: MiB = MiB(64 * 1024 * 1024);

/// Everything that the steps of a creation need.
#[derive(Serialize, Deserialize)]
pub struct Plan {
    /// The new instance.
    instance: Instance,
    node: Node,
    /// The guest specification for the first start.
    spec: GuestSpec,
    /// The image to write to disk 0.
    image: Option<InstallImage>,
    /// The steps that fetch the ISOs for the first start to the node.
    iso_steps: Vec<Step>,
    /// The OS scripts that install or import the instance.
    scripts: Option<OsScripts>,
    /// The export or backup that fills the disks instead of an installation.
    import: Option<Import>,
    /// Whether the instance may be started. With `no_install` it is not, even if that is requested.
    may_start: bool,
    /// The existing volumes that become the disks; empty if new disks are created.
    adopted: Vec<DiskLocation>,
    /// The maximum amount of memory that may be promised to the node's other instances if this one
    /// is to start.
    memory_limit: Option<MiB>,
    /// Whether the new disks are wiped.
    wipes_disks: bool,
    /// Whether a secondary node was named although the disk template is not mirrored.
    ignores_secondary: bool,
    /// The nodes that an allocator has selected; empty if the opcode names its nodes.
    selected_nodes: Vec<NodeName>,
    /// The job log message about the allocator's selection.
    selection_message: Option<String>,
    /// The job log's warnings about the NICs.
    #[serde(default)]
    nic_warnings: Vec<String>,
}

fn name_check(op: &InstanceCreate) -> NameCheck<'_> {
    NameCheck { name: &op.instance_name, name_check: op.name_check, ip_check: op.ip_check }
}

/// Returns the locks for the firewall rules that the new instance may get.
fn firewall_locks(op: &InstanceCreate, state: &ClusterState) -> BTreeSet<(LockName, LockMode)> {
    let mut locks = firewall::locks::for_requests(state, op.nics.iter(), op.instance_communication);
    if is_import(op) {
        locks.extend(firewall::locks::for_unknown_nics(state));
    }
    locks
}

impl LogicalUnit for InstanceCreate {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        import::check_arguments(self)?;
        forthcoming::check_arguments(self)?;
        if self.commit { Ok(()) } else { check_values(self) }
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        if self.commit {
            return forthcoming::commit_locks(self, stage, state);
        }
        // If both request the same lock, the import's stronger mode wins.
        let networks: BTreeMap<_, _> =
            network_locks(state, self.nics.iter()).chain(import::locks(self, state)).collect();
        let networks =
            networks.into_iter().chain(communication::lock(state, self.instance_communication));
        if self.pnode.is_none() {
            let mut locks = placement::locks(self, stage, state);
            let networks = networks.filter(|_| stage > 0);
            let rules = firewall_locks(self, state).into_iter().filter(|_| stage == 0);
            let others = rules.chain(networks);
            locks.changes.extend(others.map(|(name, mode)| (name, LockChange::Hold(mode))));
            return Ok(locks);
        }
        let secondary = find_secondary(self, state)?.map(|node| node.uuid);
        let nodes = std::iter::once(find_node(self, state)?.uuid).chain(secondary);
        let instance = (LockName::instance(&self.instance_name), LockMode::Exclusive);
        // A diskless instance only takes memory, which is checked again when the log entry is
        // applied. So such creations on one node need not wait for each other, and can share log
        // flushes.
        let is_diskless = self.disk_template == DiskTemplate::Diskless;
        let mode = if is_diskless { LockMode::Shared } else { LockMode::Exclusive };
        let nodes = guest::node_locks(nodes).map(|(name, _)| (name, mode));
        let first = import::repository_lock(self, state).into_iter().chain([instance]);
        Ok(one_stage(first.chain(firewall_locks(self, state)).chain(nodes).chain(networks)))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        if self.commit {
            return queries(&forthcoming::complete_commit(self, state)?, state);
        }
        check_enabled(self.disk_template, guest::cluster(state)?)?;
        if is_import(self) { import::queries(self, state) } else { queries(self, state) }
    }

    fn more_rounds(&self) -> u32 {
        1 + u32::from(is_import(self))
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        if self.commit {
            let op = forthcoming::complete_commit(self, state);
            return op.map(|op| last_queries(&op, state, facts)).unwrap_or_default();
        }
        if !is_import(self) {
            return last_queries(self, state, facts);
        }
        let Ok((op, ..)) = import::complete_opcode(self, state, facts) else { return Vec::new() };
        if facts.answers.iter().any(|(_, query, _)| *query == FactQuery::Node) {
            last_queries(&op, state, facts)
        } else {
            let mut queries = queries(&op, state).unwrap_or_default();
            queries.extend(missing::medium_queries(&op, &queries));
            queries
        }
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        NameCheck::check(state, facts)?;
        let plan = if is_import(self) {
            let (op, os, import) = import::complete_opcode(self, state, facts)?;
            // If this fails, the nodes were never queried; report the same error.
            queries(&op, state)?;
            let plan = build_plan(&op, state, facts)?;
            // The guest's metadata and its defaults depend on the OS.
            let mut instance = Instance { os, ..plan.instance };
            let hvparams = guest::cluster(state)?.hvparams_of(&instance);
            import.machine.apply(&mut instance, &hvparams);
            let spec = guest::spec(state, &instance, plan.spec.epoch)?;
            Plan { instance, spec, import: Some(import), ..plan }
        } else if self.commit {
            build_plan(&forthcoming::complete_commit(self, state)?, state, facts)?
        } else {
            build_plan(self, state, facts)?
        };
        state.check_network_owners(&plan.instance)?;
        if self.live {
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

    fn hook(&self, state: &ClusterState, plan: Option<&Plan>) -> Option<Hook> {
        if let Some(plan) = plan {
            return Some(hook(state, plan.instance.nodes()));
        }
        let nodes: Vec<NodeUuid> = match self.pnode {
            _ if self.commit => forthcoming::find(self, state).ok()?.nodes().collect(),
            // The allocator may select any of these nodes.
            None => allocable_nodes(state).iter().map(|node| node.uuid).collect(),
            Some(_) => {
                let secondary = find_secondary(self, state).ok()?.map(|node| node.uuid);
                [find_node(self, state).ok()?.uuid].into_iter().chain(secondary).collect()
            }
        };
        Some(hook(state, nodes))
    }

    /// As in Ganeti, `INSTANCE_STATUS` says whether the instance is to be started, in both phases.
    fn hook_env(&self, states: &HookStates<'_>, plan: &Plan) -> HookEnv {
        let env = HookEnv::for_instance(states.before, &plan.instance);
        let env = env.set_flag("INSTANCE_STATUS", self.start);
        match &plan.import {
            Some(import) => import.hook_env(env),
            None => env.set("ADD_MODE", "create"),
        }
    }

    /// Disks that already read as zeros are not wiped.
    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let instance = &plan.instance;
        if self.forthcoming {
            return vec![reserve_step(self, plan)];
        }
        let mut steps = disk_steps(plan);
        if !steps.is_empty() {
            let ports = links::reserve_ports_step(instance, instance.disks.iter(), None);
            let addresses = reserve_addresses_step(plan).filter(|_| !self.commit);
            steps.splice(..0, addresses.into_iter().chain(ports));
        }
        let has_networks = instance.nics.iter().any(|nic| nic.network.is_some());
        let sized = disk_sizes::with_allocated_sizes(instance, done);
        let mut add_step = add_to_config_step(plan, &sized);
        if self.commit
            && let StepAction::Config(deltas) = &mut add_step.action
        {
            deltas.insert(0, ConfigDelta::InstanceRemove { instance: instance.uuid });
        }
        match steps.first_mut() {
            Some(first) => {
                first.log_message = Some(opening_lines(self, plan));
                first.keeps = (has_networks || !plan.selected_nodes.is_empty() || is_import(self))
                    .then(|| locks_after_selection(&instance.name, instance.nodes()));
            }
            None => {
                add_step.log_message = add_step
                    .log_message
                    .map(|message| format!("{}\n{message}", opening_lines(self, plan)));
            }
        }
        if plan.wipes_disks {
            let dirty = sized.disks.iter().filter(|disk| !reads_as_zeros(disk, done));
            let wipes = wipe_disks_steps(
                dirty.map(|disk| instance.volume(disk, plan.node.uuid)),
                &plan.node,
            );
            steps.extend(Replicas::for_node(instance, plan.node.uuid).wrap_in_promotion(wipes));
        }
        if let (Some(image), Some(disk)) = (&plan.image, instance.disks.first()) {
            let keep = |step: Step| step.keep_locks(kept_locks(instance, true));
            steps.extend(image.preparation_steps().into_iter().map(keep));
            let write = vec![write_image_step(instance, &plan.node, disk, image)];
            steps.extend(
                Replicas::from_volumes(vec![instance.volume(disk, plan.node.uuid)], plan.node.uuid)
                    .wrap_in_promotion(write),
            );
        }
        steps.splice(..0, plan.scripts.as_ref().and_then(OsScripts::verify_step));
        if let Some(import) = &plan.import {
            steps.extend(import.steps(plan, done));
        } else if let Some(scripts) = &plan.scripts {
            steps.extend(scripts.run_steps(OsScript::Create, |step| {
                let message = "* running the instance OS create scripts...";
                step.keep_locks(kept_locks(instance, false)).with_message(message)
            }));
        }
        steps.extend(plan.iso_steps.iter().cloned());
        steps.extend(last_steps(self, plan, add_step, done));
        // A network without a reserved address could be removed, so keep its lock.
        let networks = instance.nics.iter().filter(|nic| nic.addresses().next().is_none());
        let networks: BTreeSet<_> = networks.filter_map(|nic| nic.network).collect();
        let networks =
            networks.into_iter().map(|network| (LockName::network(network), LockMode::Shared));
        let networks = networks.chain(plan.import.as_ref().and_then(Import::repository_lock));
        let rules = firewall::locks::for_nics(&instance.nics);
        keep_locks(
            steps,
            &Vec::from_iter(
                address_locks(self.nics.iter().filter(|_| !self.commit))
                    .chain(networks)
                    .chain(rules),
            ),
        )
    }

    fn result(&self, plan: &Plan, _done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(vec![plan.node.name.clone()])
    }
}

/// Returns the steps that follow once the disks are filled, or, in a live restore, once they exist.
fn last_steps(
    op: &InstanceCreate,
    plan: &Plan,
    mut add_step: Step,
    done: &[StepRecord],
) -> Vec<Step> {
    let instance = &plan.instance;
    let mut steps = Vec::new();
    if let Some(secondary) = instance.secondary.filter(|_| op.wait_for_sync) {
        steps = Replicas::for_node(instance, secondary).await_full_sync_steps(instance, done);
        if !op.live {
            add_step.log_message = add_step
                .log_message
                .map(|message| format!("{}\n{message}", mirrored::in_sync_message(instance)));
        }
    }
    if let Some(live) =
        plan.import.as_ref().and_then(|import| import.live_steps(plan, &add_step, done))
    {
        return [live, steps].concat();
    }
    steps.push(add_step);
    if op.start && plan.may_start {
        steps.push(begin_first_run_step(plan));
        let start = guest::start_step(&plan.spec, &plan.node, false);
        steps.push(start.with_message("* starting instance..."));
    }
    steps
}

/// Checks the argument values. An import checks them again after filling them in from its export.
fn check_values(op: &InstanceCreate) -> Result<(), Fault> {
    name_check(op).check_arguments()?;
    if !(is_import(op) && op.disks.is_empty()) {
        disks::check_arguments(op)?;
    }
    mirrored::check_arguments(op)?;
    check_iallocator(op.iallocator.as_ref(), &[&op.pnode, &op.snode])?;
    if op.group_name.is_some() && op.pnode.is_some() {
        let text = "group_name and pnode are both given: a node is already in a group";
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    check_sizes(&op.beparams)?;
    super::settings::with_changes(Default::default(), op.settings.as_ref())?;
    check_tags(&op.tags).map_err(|error| Fault::new(FaultCode::InvalidTag, error.to_string()))?;
    if let Some(kind) = op.hypervisor {
        parse_hvparams(op, kind)?;
    }
    check_arguments(&op.nics)?;
    content::check_arguments(op)
}

fn queries(op: &InstanceCreate, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    let mut queries = Vec::from_iter(name_check(op).query(state));
    if op.pnode.is_none() {
        queries.extend(placement::facts(op, state)?);
        return Ok(queries);
    }
    let node = find_node(op, state)?;
    // Reject an unusable node before querying it, because it might not answer.
    check_node(node)?;
    let node = node.uuid;
    let cluster = guest::cluster(state)?;
    queries.push((node, FactQuery::Node));
    if let Some(secondary) = find_secondary(op, state)? {
        check_secondary(secondary, node)?;
        let secondary_queries = disks::queries(op, cluster).into_iter().chain([FactQuery::Node]);
        queries.extend(secondary_queries.map(|query| (secondary.uuid, query)));
    }
    queries.extend(disks::queries(op, cluster).into_iter().map(|query| (node, query)));
    queries.extend(content::queries(op).map(|query| (node, query)));
    Ok(queries)
}

/// Returns the last round of queries, which asks whether the node can run the guest before its
/// disks are created. If an external allocator selects the node, that allocator is queried instead.
fn last_queries(
    op: &InstanceCreate,
    state: &ClusterState,
    facts: &Facts,
) -> Vec<(NodeUuid, FactQuery)> {
    if op.pnode.is_none() {
        let choice = || placement::allocator_request(op, state, facts);
        let allocator_queries = allocator::external_query(op.iallocator.as_ref(), state, choice);
        if !allocator_queries.is_empty() {
            return allocator_queries;
        }
    }
    // Only the node can check the parameters of an external hypervisor, and network limits. The
    // limits of an export must not prevent an import that starts nothing.
    let needs_check = |plan: &Plan| {
        (op.start && plan.may_start)
            || plan.spec.hvparams.provider().is_some()
            || (plan.spec.limits.limits_network() && !is_import(op))
    };
    let plan = build_plan(op, state, facts).ok().filter(needs_check);
    plan.map(|plan| (plan.node.uuid, can_run_query(&plan.spec))).into_iter().collect()
}

/// Returns the query that asks whether a node can run the guest. It leaves out the disks and the
/// stored ISOs, which the job brings there.
fn can_run_query(spec: &GuestSpec) -> FactQuery {
    TypedQuery::can_run(GuestSpec { disks: Vec::new(), ..cdrom::spec_for_query(spec) }).into()
}

/// Builds the plan and checks everything except whether the node can run the guest.
fn build_plan(op: &InstanceCreate, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
    let cluster = guest::cluster(state)?;
    let reserved = op.commit.then(|| forthcoming::find(op, state)).transpose()?;
    if reserved.is_none() && state.instance_by_name(&op.instance_name).is_some() {
        let text = format!("Instance '{}' is already in the cluster", op.instance_name);
        return Err(Fault::new(FaultCode::AlreadyExists, text));
    }
    if op.pnode.is_none() {
        let choice = placement::allocator_request(op, state, facts)?;
        let selected =
            choice.select_nodes().map_err(|fault| placement::explain_failure(op, state, fault))?;
        let pnode = selected.first().cloned();
        let snode = selected.get(1).cloned();
        let placed = InstanceCreate { pnode, snode, ..op.clone() };
        let message = Some(choice.log_line(&op.instance_name, &selected));
        return Ok(Plan {
            selected_nodes: selected,
            selection_message: message,
            ..build_plan(&placed, state, facts)?
        });
    }
    let node = find_node(op, state)?;
    check_node(node)?;
    let secondary = select_secondary(op, state, node, facts)?;
    let hvparams = choose_hypervisor(op, cluster)?;
    check_enabled(op.disk_template, cluster)?;
    let defaults = guest::defaults(state, node.uuid)?;
    let mut nic_warnings = Vec::new();
    let nics = match reserved {
        Some(reserved) => reserved.nics.clone(),
        None => new_nics(op, hvparams.kind(), node.uuid, state, facts, &mut nic_warnings)?,
    };
    disks::check_free_space(op, cluster, node, facts)?;
    let network_port = allocate_display_port(
        state,
        &parameters::effective_hvparams(op, &hvparams, cluster),
        facts,
    )?;
    let new_uuid = InstanceUuid(guest::derive_uuid(facts, "instance", 0));
    let uuid = reserved.map_or(new_uuid, |reserved| reserved.uuid);
    let mut instance = Instance {
        nics,
        network_port: reserved.and_then(|reserved| reserved.network_port).or(network_port),
        // Moving the reservation to other nodes has used epochs.
        run_epoch: reserved.map_or(RunEpoch(0), Instance::last_epoch),
        secondary,
        settings: super::settings::with_changes(Default::default(), op.settings.as_ref())?,
        ..new_instance(op, uuid, defaults, node, hvparams, facts)
    };
    if state.adoption.is_some() {
        instance.machine = Machine::for_ganeti();
    }
    super::settings::check_supported(&instance)?;
    let image = || InstallImage::select(state, facts, &instance, node, &op.osparams_secret);
    let image = if content::should_install(op) { image()? } else { None };
    let adopted = disks::find_adopted(op, state, cluster, node, facts, &mut instance.disks)?;
    crate::steps::exclusive::check(state, instance.nodes(), &instance.disks)?;
    links::assign_links(state, facts, &mut instance)?;
    instance.machine = instance.placed_machine(&cluster.hvparams_of(&instance));
    let mut spec = guest::spec(state, &instance, RunEpoch(instance.run_epoch.0 + 1))?;
    guest::check_parameters(cluster, &instance)?;
    if !op.ignore_ipolicy {
        check_policy(defaults, &instance)?;
    }
    os::check_allowed(state, &instance.os).and(image::check_parameters(cluster, &instance))?;
    if op.boot_cdrom {
        cdrom::boot_once(&mut spec)?;
    }
    crate::steps::profile::require_certificates(op, &mut spec);
    let may_start = op.start && !op.forthcoming && (!op.no_install || op.boot_cdrom);
    let scripts = content::plan_scripts(op, state, facts, &instance, node)?;
    let helper = scripts.as_ref().and_then(|scripts| scripts.helper.as_ref());
    spec.epoch = helper.map_or(spec.epoch, os::HelperGuest::next_epoch);
    check_hypervisor(node, &spec, facts)?;
    let spare = (op.start && may_start).then(|| guest::check_memory(state, facts, node, &spec));
    let limit =
        |spare: MiB| MiB(gantry_engine::memory::reserved_memory(state, node.uuid).0 + spare.0);
    // Other jobs can take the memory while the node lock is shared, or is released for a resync or
    // a script.
    let is_unlocked =
        op.disks.is_empty() || secondary.is_some() || scripts.is_some() || is_import(op);
    let memory_limit = spare.transpose()?.filter(|_| is_unlocked).map(limit);
    let wipes_disks = cluster.settings.prealloc_wipe_disks && adopted.is_empty();
    let ignores_secondary = secondary.is_none() && op.snode.is_some();
    let iso_steps = if op.start { cdrom::fetch_steps(state, &spec, node)? } else { Vec::new() };
    let node = node.as_ref().clone();
    Ok(Plan {
        instance,
        node,
        spec,
        image,
        iso_steps,
        scripts,
        import: None,
        may_start,
        adopted,
        memory_limit,
        wipes_disks,
        ignores_secondary,
        selected_nodes: Vec::new(),
        selection_message: None,
        nic_warnings,
    })
}

fn hook(state: &ClusterState, nodes: impl IntoIterator<Item = NodeUuid>) -> Hook {
    let nodes = state.master.into_iter().chain(nodes).collect();
    Hook::for_nodes("instance-add", HookObject::Instance, nodes)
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

fn new_instance(
    op: &InstanceCreate,
    uuid: InstanceUuid,
    defaults: Defaults<'_>,
    node: &Node,
    hvparams: HvOverrides,
    facts: &Facts,
) -> Instance {
    let disks = disks::new_disks(op, defaults, uuid, facts);
    Instance {
        uuid,
        name: op.instance_name.clone(),
        primary: node.uuid,
        secondary: None,
        hvparams,
        beparams: op.beparams.clone(),
        os: op.os_type.clone().unwrap_or_default(),
        osparams: op.osparams.clone(),
        osparams_private: op.osparams_private.clone(),
        disk_template: op.disk_template,
        disks,
        nics: Vec::new(),
        admin_state: AdminState::Down,
        run_epoch: RunEpoch(0),
        former_addresses: Vec::new(),
        grants: Default::default(),
        open_migration: None,
        unstopped: BTreeSet::new(),
        settings: Default::default(),
        snapshots: Vec::new(),
        ctime: facts.now,
        mtime: facts.now,
        serial: Serial(1),
        tags: sorted_tags(&op.tags),
        network_port: None,
        machine: Machine::new(new_generation(facts)),
        forthcoming: None,
    }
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

/// Returns the steps that create or adopt each disk on all its nodes.
fn disk_steps(plan: &Plan) -> Vec<Step> {
    let Plan { instance, node, adopted, .. } = plan;
    let mut steps = Vec::new();
    for (idx, disk) in instance.disks.iter().enumerate() {
        steps.push(match adopted.get(idx) {
            Some(from) => disks::adopt_disk_step(instance, node, disk, from),
            None => disks::create_disk_step(instance, node, disk),
        });
        steps.extend(instance.secondary.map(|node| create_replica_step(instance, node, disk)));
    }
    steps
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

fn write_image_step(instance: &Instance, node: &Node, disk: &Disk, image: &InstallImage) -> Step {
    image
        .write_step(node.uuid, instance.volume(disk, node.uuid))
        .keep_locks(kept_locks(instance, true))
        .with_message(format!(
            "* imaging instance disks...\n{}",
            guest::imaging_message(instance, node, disk)
        ))
}

/// Returns the step that adds the instance. It settles: the instance stays if its start fails.
fn add_to_config_step(plan: &Plan, instance: &Instance) -> Step {
    let Plan { memory_limit, import, .. } = plan;
    let check =
        memory_limit.map(|limit| ConfigDelta::MemoryCheck { node: instance.primary, limit });
    let add = ConfigDelta::InstanceAdd(Box::new(instance.clone()));
    let reserved = import
        .iter()
        .map(|import| import.unmanaged_addresses.clone())
        .filter(|addresses| !addresses.is_empty());
    let release = reserved
        .map(|addresses| ConfigDelta::AddressesRelease { instance: instance.uuid, addresses });
    let add = StepAction::Config(check.into_iter().chain([add]).chain(release).collect());
    Step::new(format!("add instance {}", instance.name), add)
        .keep_locks(kept_locks(instance, false))
        .settles()
        .with_message(format!(
            "adding instance {} to cluster config\nadding disks to cluster config",
            instance.name
        ))
}

fn reserve_step(op: &InstanceCreate, plan: &Plan) -> Step {
    let instance = forthcoming::reserve(op, plan.instance.clone());
    let name = format!("add forthcoming instance {}", instance.name);
    let mut lines =
        Vec::from_iter(plan.selection_message.iter().chain(&plan.nic_warnings).cloned());
    lines.push("Instance is forthcoming; not creating the actual instance".to_owned());
    Step::new(name, StepAction::change(ConfigDelta::InstanceAdd(Box::new(instance))))
        .with_message(lines.join("\n"))
}

fn begin_first_run_step(plan: &Plan) -> Step {
    let start = InstanceChange::Start { epoch: plan.spec.epoch, remember: true };
    let action = guest::change_action(plan.instance.uuid, plan.instance.serial, start);
    Step::new("begin the first run of the instance", action)
}

#[cfg(test)]
mod tests;
