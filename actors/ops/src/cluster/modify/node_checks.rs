//! Checks that the nodes can use the new defaults. Only the nodes know which kernels, programs and
//! users they have.

use gantry_engine::state::ClusterState;
use gantry_model::config::MacAddress;
use gantry_model::config::disks::PORT_FIRST;
use gantry_model::config::{Cluster, Defaults, GuestSpec, Nic, Node};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NicUuid, NodeUuid, RunEpoch};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::ClusterSetParams;
use gantry_model::params::{
    BootDevice, HvParams, HypervisorKind, HypervisorParams, KVM_VCPUS_MAX, KvmParams,
};
use gantry_model::rpc::facts::{Fact, FactQuery, Facts, TypedQuery};
use gantry_model::units::MiB;
use uuid::Uuid;

use crate::{os, require_answer};

/// The memory of the probe guest, which is only validated and never started. It is enough for any
/// number of NUMA nodes.
const PROBE_MEMORY: MiB = MiB(64);

/// Returns the queries that the nodes must answer for [`check`].
pub(super) fn queries(op: &ClusterSetParams, state: &ClusterState) -> Vec<(NodeUuid, FactQuery)> {
    let guest = state.cluster.as_ref().and_then(|cluster| probe_spec(op, cluster));
    let node_queries = guest.into_iter().flat_map(|guest| {
        online_hosts(state).map(move |node| (node.uuid, TypedQuery::can_run(guest.clone()).into()))
    });
    let allocator = allocator_query(op).and_then(|query| Some((state.master?, query.into())));
    let definitions = state.master.filter(|_| sets_os_defaults(op));
    node_queries
        .chain(allocator)
        .chain(definitions.map(|master| (master, FactQuery::OsDefinitions)))
        .collect()
}

fn sets_os_defaults(op: &ClusterSetParams) -> bool {
    op.osparams.is_some() || op.osparams_private_cluster.is_some()
}

/// Refuses defaults that no node can use. Returns a warning for each node that cannot use them or
/// does not answer.
pub(super) fn check(
    op: &ClusterSetParams,
    state: &ClusterState,
    facts: &Facts,
) -> Result<Vec<String>, Fault> {
    let master = state.master.and_then(|master| state.nodes.get(&master));
    if let (Some(query), Some(master)) = (allocator_query(op), master) {
        require_answer(facts, master, &query)?;
    }
    if let Some(master) = master.filter(|_| sets_os_defaults(op)) {
        os::check_defaults(op, require_answer(facts, master, &TypedQuery::os_definitions())?)?;
    }
    let Some(guest) = state.cluster.as_ref().and_then(|cluster| probe_spec(op, cluster)) else {
        return Ok(Vec::new());
    };
    let query = TypedQuery::can_run(guest);
    let mut reasons = Vec::new();
    let mut n_hosts = 0;
    let mut n_rejections = 0;
    for node in online_hosts(state) {
        n_hosts += 1;
        if let Err(fault) = require_answer(facts, node, &query) {
            let answer = facts.get(node.uuid, query.query());
            n_rejections += usize::from(matches!(answer, Some(Fact::No { .. })));
            reasons.push(fault.message);
        }
    }
    // NIC defaults alone only cause warnings: a bridge is often created after it is configured.
    if n_hosts > 0 && n_rejections == n_hosts && op.hvparams.is_some() {
        let text = format!("hvparams: no node can use these values: {}", reasons.join("; "));
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    let warning = |reason| format!(" - WARNING: Guests with these defaults cannot start: {reason}");
    Ok(reasons.into_iter().map(warning).collect())
}

/// Returns the nodes that are online and VM-capable.
pub(super) fn online_hosts(state: &ClusterState) -> impl Iterator<Item = &Node> {
    state.nodes.values().map(AsRef::as_ref).filter(|node| node.vm_capable && !node.offline)
}

/// Builds a probe guest that uses only the new KVM and NIC defaults. Returns `None` if there is
/// nothing to probe.
fn probe_spec(op: &ClusterSetParams, cluster: &Cluster) -> Option<GuestSpec> {
    let change = op.hvparams.as_ref().filter(|change| change.kvm.is_some());
    let nic = op.nicparams.clone().map(|nicparams| {
        let uuid = NicUuid(Uuid::nil());
        let mac = MacAddress([0xaa, 0, 0, 0, 0, 0]);
        Defaults::for_cluster(cluster).fill_nic(&Nic { nicparams, ..Nic::new(uuid, mac) })
    });
    // A routed interface needs the address of an instance.
    let nic = nic.filter(|nic| !nic.is_routed());
    if (change.is_none() && nic.is_none())
        || !cluster.enabled_hypervisors.contains(&HypervisorKind::Kvm)
    {
        return None;
    }
    let mut kvm = change
        .map_or_else(|| cluster.hvparams.clone(), |change| change.apply_to(&cluster.hvparams))
        .kvm;
    // NICs belong to instances, so a network boot default must not fail for lack of one.
    if nic.is_none() && kvm.boot_order == BootDevice::Network {
        kvm.boot_order = BootDevice::Disk;
    }
    let vcpus = min_vcpus(&kvm);
    Some(GuestSpec {
        instance: InstanceUuid(Uuid::nil()),
        name: InstanceName::new("defaults").ok()?,
        hvparams: HvParams::from(kvm),
        memory: PROBE_MEMORY,
        vcpus,
        disks: Vec::new(),
        nics: nic.into_iter().collect(),
        epoch: RunEpoch(1),
        network_port: Some(PORT_FIRST),
        tags: Vec::new(),
        networks: Default::default(),
        machine: Default::default(),
        dimms: Vec::new(),
        balloon: None,
        cpu_level: 0,
        cloud_init: None,
        host_key_seed: Default::default(),
        pci_devices: Vec::new(),
        pci_pools: Default::default(),
        metadata: None,
        uid_pool: super::settings::apply(op, cluster).ok()?.settings.uid_pool,
        limits: Default::default(),
    })
}

/// Returns the fewest vCPUs that fit the topology and the CPU mask. Instances set their own count.
fn min_vcpus(kvm: &KvmParams) -> u32 {
    (1..=KVM_VCPUS_MAX).find(|vcpus| kvm.check(Some(*vcpus)).is_ok()).unwrap_or(1)
}

fn allocator_query(op: &ClusterSetParams) -> Option<TypedQuery<()>> {
    let program = op.default_iallocator.as_ref().filter(|name| !name.is_empty())?;
    Some(TypedQuery::has_allocator(program))
}
