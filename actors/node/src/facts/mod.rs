//! Answers the fact queries that logical units send before they decide.
//!
//! Queries change nothing, except that one creates a delay's socket, which expires if it is unused.

mod allocator;
mod last_measurement;
mod sent_tables;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dns_lookup::AddrInfoHints;
use gantry_backup::OpenRepository;
use gantry_hv::{GuestMemory, KernelView, Resources};
use gantry_model::config::disks::StoragePool;
use gantry_model::config::{DiskTemplate, GuestSpec, MemoryId, Volume};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::InstanceUuid;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::facts::{Fact, FactQuery, MovableGuest};
use gantry_model::rpc::report::{GuestReport, NodeInfo};
use gantry_model::units::{MiB, Timestamp};
use gantry_storage::ImageFile;
use gantry_wire::ErrorChain;
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use self::last_measurement::{AGE_MAX, LastMeasurement, REUSE_GUESTS_MIN, ReturnedMemory};
use self::sent_tables::SentTables;
use crate::backup::query_repository;
use crate::delays::DelaySockets;
use crate::disk::grow::query_disk_capacity;
use crate::disk::mirror::query_mirror_state;
use crate::disk::units::{query_units, query_volumes};
use crate::env::{NodeEnv, pool_fault};
use crate::faults::{disk_fault, guest_fault, migration_unsupported};
use crate::health::neighbors::Neighbors;
use crate::hypervisor::{ANSWER_TIMEOUT, GUEST_TIMEOUT};
use crate::instance::GuestHost;
use crate::reports::feed::KnownGuests;
use crate::services::handle::ActorHandle;

/// How long collecting a fact may take before it is logged as slow. Most take milliseconds; a lower
/// value logs every slow run of LVM.
const SLOW_THRESHOLD: Duration = Duration::from_secs(5);

/// The node times out this long before the caller, so that the caller learns what was too slow.
const REPLY_MARGIN: Duration = Duration::from_millis(500);

/// What the answers come from.
pub(crate) struct FactSources {
    host: Arc<GuestHost>,
    delays: Arc<ActorHandle<DelaySockets>>,
    neighbors: Neighbors,
    /// A cache that keeps the answers to jobs short.
    sent_tables: Mutex<SentTables>,
    /// A cache that saves a node with many guests from measuring each of them for every start.
    last_measurement: Mutex<Option<LastMeasurement>>,
    /// Lets concurrent queries use `last_measurement` in the order of their arrival.
    measurement_lock: tokio::sync::Mutex<()>,
}

impl FactSources {
    pub(crate) fn new(host: Arc<GuestHost>, delays: Arc<ActorHandle<DelaySockets>>) -> Self {
        Self {
            host,
            delays,
            neighbors: Neighbors::default(),
            sent_tables: Mutex::default(),
            last_measurement: Mutex::new(None),
            measurement_lock: tokio::sync::Mutex::new(()),
        }
    }
}

/// Answers all queries in order, or fails with the one that was not answered before `deadline`.
pub(crate) async fn gather(
    sources: Arc<FactSources>,
    queries: Vec<FactQuery>,
    known_guests: KnownGuests,
    deadline: Instant,
) -> Result<Vec<Fact>, Fault> {
    let started_at = Instant::now();
    let time_left = deadline.saturating_duration_since(started_at);
    let own_deadline = deadline - REPLY_MARGIN.min(time_left / 10);
    let answer = |query: FactQuery| {
        let task = query.description();
        let answering = answer_query(&sources, query, known_guests.clone());
        async move {
            let answered = tokio::time::timeout_at(own_deadline, answering).await;
            let seconds = started_at.elapsed().as_secs();
            if started_at.elapsed() >= SLOW_THRESHOLD {
                tracing::warn!(task, seconds, is_done = answered.is_ok(), "a check was slow");
            }
            answered.map_err(|_| {
                let text = format!("it could not {task} within {seconds} s");
                Fault::new(FaultCode::EnvironmentError, text)
            })
        }
    };
    futures_util::future::join_all(queries.into_iter().map(answer)).await.into_iter().collect()
}

/// Answers one query. If the answer cannot be determined, it is *no* with a reason, because a
/// logical unit must not decide on a guess.
async fn answer_query(sources: &FactSources, query: FactQuery, known_guests: KnownGuests) -> Fact {
    let env = &sources.host.env;
    let answer = match &query {
        FactQuery::Node => {
            measure_node(sources, known_guests, VERSION_TIMEOUT).await.map(Fact::Node)
        }
        FactQuery::NodeMemory => measure_for_start(sources, known_guests).await.map(Fact::Node),
        FactQuery::NodeSince { base, with_storage } => {
            let measured = if *with_storage {
                measure_node(sources, known_guests, VERSION_TIMEOUT).await
            } else {
                measure_for_start(sources, known_guests).await
            };
            measured.map(|mut info| {
                sources.sent_tables.lock().reduce(&mut info, *base);
                Fact::Node(info)
            })
        }
        FactQuery::Guest { instance, hypervisor } => query_guest(env, *hypervisor, *instance).await,
        FactQuery::BootId => env.read_boot_id().await.map(Fact::BootId),
        FactQuery::Watchdog(timeout) => Ok(sources.host.fencing.test_watchdog(*timeout)),
        FactQuery::Power(agent) => {
            Box::pin(crate::power::fence_agent::query_power(env, agent)).await
        }
        FactQuery::Host { name, must_be_free } => resolve_host(env, name, *must_be_free).await,
        FactQuery::Movable { instance, hypervisor } => {
            query_movable(env, *hypervisor, *instance).await
        }
        FactQuery::SavedGuest { instance, hypervisor, memory } => {
            query_saved_guest(env, *hypervisor, *instance, *memory).await
        }
        FactQuery::Guests => query_guests(env).await,
        FactQuery::CanRun(spec) => can_run(sources, spec, &known_guests).await,
        FactQuery::Mirror(disk) => {
            query_mirror_state(env, disk, "inspect a disk replica").await.map(Fact::Mirror)
        }
        FactQuery::DiskCapacity(disk) => query_disk_capacity(env, disk).await,
        FactQuery::FreeSpace { pool, enough } => query_free_space(env, pool, *enough).await,
        FactQuery::HealthCheck(request) => {
            // Boxed, because every query's future would otherwise be as large as this rare one.
            let found =
                Box::pin(crate::health::examine(&sources.host, &sources.neighbors, request)).await;
            Ok(Fact::HealthReport(Box::new(found)))
        }
        FactQuery::NetworkSurvey { host } => {
            Box::pin(crate::network::private::survey(env, host)).await
        }
        FactQuery::PciFunctions => query_pci_functions(env).await,
        FactQuery::StorageUnits { kind, pools } => query_units(env, *kind, pools).await,
        FactQuery::Providers => crate::disk::units::query_providers(env).await,
        FactQuery::OsDefinitions => {
            crate::os_script::read_definitions(env).await.map(Fact::OsDefinitions)
        }
        FactQuery::Exports => crate::export::query_exports(env, None).await,
        FactQuery::Export { path } => crate::export::query_exports(env, Some(path.clone())).await,
        FactQuery::CrossClusterOffer { handshake } => {
            Ok(crate::export::cross_cluster::query_offer(handshake).await)
        }
        FactQuery::Catalog { repository, instance, id } => {
            let id = *id;
            let instance = instance.clone();
            let list = move |repository: OpenRepository| {
                repository.read_catalog(instance.as_ref(), id).map(Fact::Catalog)
            };
            Ok(query_repository(env, repository, list).await)
        }
        FactQuery::PrunePreview { repository, selection } => {
            let selection = selection.clone();
            let keep = repository.keep;
            let time_zone = repository.time_zone.clone();
            let list = move |repository: OpenRepository| {
                repository.preview_prune(&selection, keep, &time_zone).map(Fact::Backups)
            };
            Ok(query_repository(env, repository, list).await)
        }
        FactQuery::Backup { repository, instance, id } => {
            let instance = instance.clone();
            let id = *id;
            let find = move |repository: OpenRepository| {
                Ok(Fact::Backup(Box::new(repository.find(&instance, id)?)))
            };
            Ok(query_repository(env, repository, find).await)
        }
        FactQuery::CallOutput { instance } => {
            let (lines, progress) = env.call_output.take(*instance).await;
            Ok(Fact::CallOutput { lines, progress })
        }
        FactQuery::Volumes => query_volumes(env).await,
        FactQuery::Image { path } => query_image(env, path).await,
        FactQuery::DelaySocket => {
            sources.delays.open(env.random_uuid()).await.map(|path| Fact::DelaySocket { path })
        }
        FactQuery::Hooks { hook } => {
            crate::commands::hooks::list_hook_scripts(env, hook).await.map(Fact::Hooks)
        }
        FactQuery::HasAllocator { program } => {
            let found = allocator::find(env, program, "look for an iallocator").await;
            found.map(|_| Fact::HasAllocator)
        }
        FactQuery::Allocator { program, options, request } => {
            allocator::run(env, program, options, request).await
        }
        FactQuery::NewAuthority => Ok(negative_fact("only the leader creates CAs")),
        FactQuery::MasterTasks => Ok(negative_fact("only the leader has these tasks")),
    };
    answer.unwrap_or_else(|fault| Fact::No { reason: fault.one_line() })
}

fn negative_fact(reason: impl Into<String>) -> Fact {
    Fact::No { reason: reason.into() }
}

/// The port at which Ganeti probes an address, and the timeout. A shorter timeout misses slow
/// machines.
const PROBED_PORT: u16 = 1811;
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the canonical name and an address, preferably one of IPv4. It blocks.
fn lookup_host(name: &str) -> Option<(String, IpAddr)> {
    let hints = AddrInfoHints { flags: nix::libc::AI_CANONNAME, ..AddrInfoHints::default() };
    let found: Vec<_> =
        dns_lookup::getaddrinfo(Some(name), None, Some(hints)).ok()?.flatten().collect();
    let address = found.iter().map(|entry| entry.sockaddr.ip()).min_by_key(IpAddr::is_ipv6)?;
    Some((found.into_iter().find_map(|entry| entry.canonname)?, address))
}

async fn resolve_host(env: &NodeEnv, name: &str, must_be_free: bool) -> Result<Fact, Fault> {
    let attempted = "resolve a name";
    let host = name.to_owned();
    let found = env.run_on_remote_file(attempted, move || lookup_host(&host)).await;
    let Some((canonical_name, address)) = found.map_err(|error| pool_fault(&error, attempted))?
    else {
        return Ok(negative_fact(format!("the name {name} does not resolve")));
    };
    let responds = || async {
        let connecting = tokio::net::TcpStream::connect((address, PROBED_PORT));
        match tokio::time::timeout(PROBE_TIMEOUT, connecting).await {
            Ok(Ok(_)) => true,
            // A refused connection proves that a host has this address.
            Ok(Err(error)) => error.kind() == std::io::ErrorKind::ConnectionRefused,
            Err(_) => false,
        }
    };
    if must_be_free && responds().await {
        return Ok(negative_fact(format!("IP {address} of instance {name} already in use")));
    }
    Ok(Fact::Host { address, canonical_name })
}

async fn query_guest(
    env: &NodeEnv,
    kind: HypervisorKind,
    instance: InstanceUuid,
) -> Result<Fact, Fault> {
    let attempted = "look for the guest";
    let handle = env.hypervisor_actors.get(kind).map_err(|error| guest_fault(&error, attempted))?;
    handle.query(instance, attempted).await.map(Fact::Guest)
}

async fn query_movable(
    env: &NodeEnv,
    kind: HypervisorKind,
    instance: InstanceUuid,
) -> Result<Fact, Fault> {
    let attempted = "check whether the guest can migrate";
    let handle = env.hypervisor_actors.get(kind).map_err(|error| guest_fault(&error, attempted))?;
    let Some(migration) = handle.hypervisor.capabilities().live_migration else {
        return Err(migration_unsupported(kind, attempted));
    };
    let found =
        handle.guard(GUEST_TIMEOUT, async { migration.check_movable(instance).await }).await?;
    found.map(movable_fact).map_err(|error| guest_fault(&error, attempted))
}

async fn query_saved_guest(
    env: &NodeEnv,
    kind: HypervisorKind,
    instance: InstanceUuid,
    memory: MemoryId,
) -> Result<Fact, Fault> {
    let attempted = "read the saved memory of the guest";
    let handle = env.hypervisor_handle(kind, attempted)?;
    let inspect =
        async { handle.hypervisor.saved_memory()?.inspect_memory(instance, memory).await };
    let found = handle.guard(ANSWER_TIMEOUT, inspect).await?;
    found.map(movable_fact).map_err(|error| guest_fault(&error, attempted))
}

fn movable_fact(mut found: Option<MovableGuest>) -> Fact {
    if let Some(guest) = &mut found {
        // The answer may be stored in the log, and private parameters are in plain text here.
        guest.spec.metadata = None;
        guest.spec.host_key_seed = Default::default();
    }
    Fact::Movable(found.map(Box::new))
}

/// Lists all guests. Fails if any guest is unreadable, because it may be the one that matters.
async fn query_guests(env: &NodeEnv) -> Result<Fact, Fault> {
    let mut reports = Vec::new();
    for handle in env.hypervisor_actors.all() {
        let listing = handle.list(ANSWER_TIMEOUT).await?;
        if let Some((instance, error)) = listing.unreadable.first_key_value() {
            return Err(guest_fault(error, &format!("query the state of guest {instance}")));
        }
        reports.extend(listing.guests);
    }
    Ok(Fact::Guests(reports))
}

async fn can_run(
    sources: &FactSources,
    spec: &GuestSpec,
    known_guests: &KnownGuests,
) -> Result<Fact, Fault> {
    let env = &sources.host.env;
    let mut namesakes = known_guests.named(&spec.name);
    namesakes.retain(|guest| guest.instance != spec.instance && !guest.state.has_ended());
    // The list may be slightly stale, and contain the guest of an instance that was just removed.
    for guest in namesakes {
        let found = query_guest(env, guest.hypervisor, guest.instance).await;
        if !matches!(found, Ok(Fact::Guest(None))) {
            return Ok(negative_fact(format!(
                "another guest named {0} runs here, and the cluster does not know it; choose \
                 another name, or run `gantry local stop --force {0}` on this node",
                spec.name
            )));
        }
    }
    let kind = spec.hvparams.kind();
    let attempted = format!("check whether instance {} can run here", spec.name);
    let to_fault = |error| guest_fault(&error, &attempted);
    let hypervisor = env.hypervisors.get_for(&spec.hvparams).map_err(to_fault)?;
    let handle = env.hypervisor_actors.get(kind).map_err(to_fault)?;
    let facts = handle.node_facts(GUEST_TIMEOUT).await?;
    if !facts.usable {
        return Ok(negative_fact(format!("hypervisor {kind} is not usable: {}", facts.version)));
    }
    for disk in &spec.disks {
        let attempted = format!("look for disk {} of instance {}", disk.index, spec.name);
        let to_fault = |error| disk_fault(&error, &attempted);
        let storage = env.storage.get(disk.template()).map_err(to_fault)?;
        match storage.find(disk).await.map_err(to_fault)? {
            None => return Ok(negative_fact(missing_disk_message(disk))),
            // A larger disk is fine, because the storage may round up.
            Some(found) if found.size_bytes < disk.size.bytes() => {
                let found = found.size_bytes;
                let expected = disk.size.bytes();
                let index = disk.index;
                return Ok(negative_fact(format!(
                    "disk {index} has only {found} bytes instead of {expected}"
                )));
            }
            Some(_) => {}
        }
    }
    if let Err(fault) = crate::network::firewall::check(env, kind, &spec.nics) {
        return Ok(negative_fact(fault.message));
    }
    let network_warnings =
        crate::network::private::require(&sources.host.network, kind, &spec.nics).await?;
    let validating = async { hypervisor.validate(spec).await };
    let mut warnings = handle.guard(GUEST_TIMEOUT, validating).await?.map_err(to_fault)?;
    warnings.extend(network_warnings);
    for note in facts.notes {
        if !warnings.contains(&note) {
            warnings.push(note);
        }
    }
    Ok(Fact::CanRun { warnings })
}

fn missing_disk_message(disk: &Volume) -> String {
    let hint = match disk.template() {
        DiskTemplate::SharedFile => "; is the shared directory mounted?",
        _ => "",
    };
    format!("disk {} does not exist: there is no {}{hint}", disk.index, disk.location)
}

async fn query_pci_functions(env: &NodeEnv) -> Result<Fact, Fault> {
    let attempted = "list the PCI devices";
    let machine = Arc::clone(&env.machine);
    let scanned = env.run_quick(attempted, move || machine.scan_pci()).await;
    let scanned = scanned.map_err(|error| pool_fault(&error, attempted))?;
    let mut functions = scanned.map_err(|error| guest_fault(&error, attempted))?;
    crate::hypervisor::pci::add_guests(&env.hypervisor_actors, &mut functions).await?;
    Ok(Fact::PciFunctions(functions))
}

async fn query_image(env: &NodeEnv, path: &str) -> Result<Fact, Fault> {
    let image_path = PathBuf::from(path);
    let images = env.content.images().clone();
    let inspect = move || match ImageFile::open(&image_path, &images) {
        Ok(image) => Fact::Image { size: image.disk_size() },
        Err(error) => negative_fact(ErrorChain(&error).to_string()),
    };
    let attempted = format!("inspect image {path}");
    let inspected = env.run_on_remote_file("inspect an image", inspect).await;
    inspected.map_err(|error| pool_fault(&error, &attempted))
}

/// Returns the free space of a storage pool.
async fn query_free_space(
    env: &NodeEnv,
    pool: &StoragePool,
    enough: Option<MiB>,
) -> Result<Fact, Fault> {
    let template = pool.template();
    let attempted = format!("check the free space in {pool}");
    let to_fault = |error| disk_fault(&error, &attempted);
    let storage = env.storage.get(template).map_err(to_fault)?;
    // LVM scans all devices for each measurement.
    if let Some(enough) = enough.filter(|_| template == DiskTemplate::Plain) {
        let mut known = storage.list_pools().await.map_err(to_fault)?.into_iter();
        if let Some((_, capacity)) =
            known.find(|(name, capacity)| name == pool.name() && capacity.free >= enough)
        {
            return Ok(Fact::FreeSpace { free: capacity.free });
        }
    }
    Ok(Fact::FreeSpace { free: storage.pool_space(pool).await.map_err(to_fault)?.free })
}

/// How long a hypervisor may take to report its version while the node starts. The hypervisor runs
/// a program to find its version, once per daemon, and the node adopts guests and accepts calls
/// meanwhile. Fact queries wait longer.
pub(crate) const STARTUP_VERSION_TIMEOUT: Duration = Duration::from_millis(50);

/// The version timeout for callers that need the complete answer and have their own deadline.
pub(crate) const VERSION_TIMEOUT: Duration = Duration::from_secs(60);

/// Asks the first hypervisor for the node's resources. If it hangs or panics, the kernel's view is
/// used, so that the node keeps reporting and the other hypervisors can start guests.
async fn query_resources(env: &NodeEnv, kernel: &KernelView) -> Result<Resources, Fault> {
    let to_fault = |error| guest_fault(&error, "measure the node");
    let Some(first) = env.hypervisors.first() else { return Ok(kernel.resources()) };
    let handle = env.hypervisor_actors.get(first.kind()).map_err(to_fault)?;
    if handle.fault().is_some() {
        return Ok(kernel.resources());
    }
    match handle.guard(ANSWER_TIMEOUT, async { first.resources(kernel).await }).await {
        Ok(answer) => answer.map_err(to_fault),
        Err(fault) => {
            tracing::warn!(reason = fault.one_line(), "using the kernel's view of the resources");
            Ok(kernel.resources())
        }
    }
}

/// Measures the node's resources with these guests. A hypervisor whose first probe does not end
/// within `version_timeout` is left out.
pub(crate) async fn measure_node(
    sources: &FactSources,
    guests: KnownGuests,
    version_timeout: Duration,
) -> Result<NodeInfo, Fault> {
    let info = measure_memory(sources, guests, ReturnedMemory::Measured, version_timeout).await?;
    let storage = sources.host.env.storage_actors.measure().await;
    Ok(NodeInfo {
        pools: storage.pools,
        disk_problems: storage.disk_problems,
        storage_problems: storage.problems,
        ..info
    })
}

/// Answers [`FactQuery::NodeMemory`]. Shortly after a guest has ended, the free memory may be a
/// little too low.
async fn measure_for_start(sources: &FactSources, guests: KnownGuests) -> Result<NodeInfo, Fault> {
    measure_memory(sources, guests, ReturnedMemory::MeasuredIfSignificant, VERSION_TIMEOUT).await
}

/// Like [`measure_node`], without the storage.
async fn measure_memory(
    sources: &FactSources,
    guests: KnownGuests,
    returned: ReturnedMemory,
    version_timeout: Duration,
) -> Result<NodeInfo, Fault> {
    let env = &sources.host.env;
    if guests.count() < REUSE_GUESTS_MIN {
        return measure_each_guest(env, guests, version_timeout).await;
    }
    // Concurrent queries share one measurement. They must also keep their order, because an older
    // list of guests looks as if a guest had ended. A slower measurement could not be reused.
    let _guard = tokio::time::timeout(AGE_MAX, sources.measurement_lock.lock()).await;
    let machine = env.measure_machine("measure the node").await?;
    let huge_free = MiB::from_bytes_floor(machine.memory_huge_free_bytes);
    let began = Instant::now();
    if let Some(info) = reuse_measurement(sources, &guests, returned, huge_free, began) {
        return Ok(info);
    }
    let info = measure_each_guest(env, guests.clone(), version_timeout).await?;
    // A job must not miss a hypervisor that was still being probed.
    if info.hypervisors.len() == env.hypervisor_actors.all().len() {
        let last = LastMeasurement { began, guests, info: info.clone(), unmeasured: MiB(0) };
        *sources.last_measurement.lock() = Some(last);
    }
    Ok(info)
}

fn reuse_measurement(
    sources: &FactSources,
    guests: &KnownGuests,
    returned: ReturnedMemory,
    huge_free: MiB,
    now: Instant,
) -> Option<NodeInfo> {
    let mut last = sources.last_measurement.lock();
    let updated = last.take()?.update(guests, huge_free, now)?;
    let info = updated.answer(returned);
    *last = Some(updated);
    info
}

/// Like [`measure_memory`], but never reuses a measurement.
async fn measure_each_guest(
    env: &NodeEnv,
    guests: KnownGuests,
    version_timeout: Duration,
) -> Result<NodeInfo, Fault> {
    let attempted = "measure the node";
    let machine = Arc::clone(&env.machine);
    let mut healthy = BTreeMap::new();
    for handle in env.hypervisor_actors.all() {
        if handle.fault().is_none() {
            healthy.insert(handle.kind(), Arc::clone(&handle.hypervisor));
        }
    }
    let measure = move || {
        let occupied = |guest: &GuestReport| match guest.pid {
            Some(pid) => machine.occupied_bytes(pid),
            None => match healthy.get(&guest.hypervisor) {
                Some(hypervisor) => Some(hypervisor.occupied_bytes(guest.instance)),
                // All its memory then counts as still to be taken, which errs on the safe side.
                None => Some(0),
            },
        };
        // A guest whose process has exited uses no memory.
        let memory = |guest: &GuestReport| {
            occupied(guest).map(|bytes| GuestMemory::new(guest, MiB::from_bytes_floor(bytes)))
        };
        machine
            .measure()
            .map(|measurement| (measurement, guests.iter().filter_map(memory).collect::<Vec<_>>()))
    };
    let measured = env.run_quick("measure the machine", measure).await;
    let measured = measured.map_err(|error| pool_fault(&error, attempted))?;
    let (machine, guests) = measured
        .map_err(|error| Fault::from_error(FaultCode::EnvironmentError, attempted, &error))?;
    let mut hypervisors = Vec::new();
    for handle in env.hypervisor_actors.all() {
        match tokio::time::timeout(version_timeout, handle.version()).await {
            Ok(version) => hypervisors.push((handle.kind(), version)),
            Err(_) => tracing::debug!(kind = %handle.kind(), "still being probed"),
        }
    }
    let migratable = env
        .hypervisors
        .iter()
        .filter(|hypervisor| hypervisor.capabilities().live_migration.is_some());
    let kernel = KernelView { machine, guests };
    let resources = query_resources(env, &kernel).await?;
    Ok(NodeInfo {
        memory_total: resources.memory_total,
        memory_free: resources.memory_free,
        memory_huge_free: MiB::from_bytes_floor(machine.memory_huge_free_bytes),
        memory_node: resources.memory_node,
        memory_guests: resources.memory_guests.into(),
        memory_changes: None,
        pools: Vec::new(),
        disk_problems: BTreeMap::new(),
        storage_problems: Vec::new(),
        cpus: resources.cpus,
        booted: Timestamp(machine.boot_time_seconds * 1_000_000),
        boot_id: Uuid::from_u128(machine.boot_id),
        cpu_sockets: resources.cpu_sockets,
        numa_nodes: resources.numa_nodes,
        hypervisors,
        live_migration: migratable.map(|hypervisor| hypervisor.kind()).collect(),
        firewall_obstacle: crate::network::firewall::find_obstacle(env),
        cpus_node: 0,
    })
}
