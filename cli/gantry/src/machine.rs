//! The real implementation of `Machine`: operations that commands run on the local machine.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_daemon::backends::build_hypervisor_registry;
use gantry_daemon::host_shutdown::{is_host_shutting_down, shut_guests_down};
use gantry_daemon::local_access::LocalGroups;
use gantry_daemon::recovery::{
    ImportOptions, has_cluster_key, import, read_journal_revision, read_log, recover,
};
use gantry_daemon::{
    DaemonError, InitOptions, NodeExit, NodeFile, NodeOptions, ProviderSet, RunningNode, StateDir,
    StateDirError, init, join, run_with_restarts, service,
};
use gantry_framework::machine::{
    DaemonArgs, DemoArgs, ExtractArgs, Finding, HOOKS_HINT, ImportArgs, ImportSummary, InitArgs,
    InitSummary, JoinArgs, JoinSummary, LocalLogSummary, Machine, MachineError, MachineErrorKind,
};
use gantry_host::{OrphanReaper, RealRunner};
use gantry_link::identity::JoinToken;
use gantry_model::config::backups::BackupId;
use gantry_model::errors::FaultCode;
use gantry_model::names::NodeName;
use gantry_model::storage_units::MachineDisk;
use gantry_node::StartError;
use gantry_node::journal::JournalError;
use gantry_store::OpenError;
use gantry_wire::ErrorChain;

use crate::bridges::default_nic_params;
use crate::cluster_address;
use crate::demo::{DemoOptions, run_demo};
use crate::doctor::{Host, run_checks};
use crate::node_address::{choose_address, restrict_to_version, validate_address};

/// For tests: the failpoint in a node call or a commit at which the daemon kills itself (the
/// daemon's module `failpoints`). A release has none.
fn requested_crash_point() -> Option<String> {
    std::env::var("GANTRY_CRASH_AT").ok().filter(|_| cfg!(debug_assertions))
}

/// The machine that this process runs on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LocalMachine;

impl Machine for LocalMachine {
    fn run_daemon(&self, args: DaemonArgs) -> BoxFuture<'_, Result<(), MachineError>> {
        Box::pin(async move {
            // Guests must not inherit file descriptors that the parent process has leaked.
            close_fds::set_fds_cloexec_threadsafe(3, &[]);
            let (traces, _flush) = crate::gateway::trace_sink("gantry")?.unzip();
            gantry_daemon::logging::init(args.log_json, args.log_level, args.debug, traces);
            run(args).await.map_err(machine_error("run the daemon"))
        })
    }

    fn init_cluster(&self, args: InitArgs) -> BoxFuture<'_, Result<InitSummary, MachineError>> {
        Box::pin(async move { initialise(args).await.map_err(machine_error("create the cluster")) })
    }

    fn join(&self, args: JoinArgs) -> BoxFuture<'_, Result<JoinSummary, MachineError>> {
        Box::pin(async move { join_cluster(args).await.map_err(machine_error("join the cluster")) })
    }

    fn summarize_log(
        &self,
        state_dir: PathBuf,
    ) -> BoxFuture<'_, Result<LocalLogSummary, MachineError>> {
        Box::pin(async move {
            summarize_local_log(state_dir).map_err(machine_error("read the log of this node"))
        })
    }

    fn read_state(&self, state_dir: PathBuf) -> BoxFuture<'_, Result<Vec<u8>, MachineError>> {
        Box::pin(async move {
            let read = make_absolute(state_dir).and_then(|dir| read_log(&StateDir::new(dir)));
            let document = read.and_then(|(_, saved)| {
                saved.to_document().map_err(DaemonError::context("encode the state"))
            });
            document.map(Vec::from).map_err(machine_error("read the log of this node"))
        })
    }

    fn recover_state(&self, state_dir: PathBuf) -> BoxFuture<'_, Result<PathBuf, MachineError>> {
        Box::pin(async move {
            let attempted = "continue with the log of this node";
            let state_dir =
                StateDir::new(make_absolute(state_dir).map_err(machine_error(attempted))?);
            recover(&state_dir).await.map_err(machine_error(attempted))
        })
    }

    fn import_state(&self, args: ImportArgs) -> BoxFuture<'_, Result<ImportSummary, MachineError>> {
        Box::pin(async move {
            import_local(args).await.map_err(machine_error("import the saved state"))
        })
    }

    fn run_doctor<'a>(
        &'a self,
        state_dir: PathBuf,
        report: &'a mut (dyn FnMut(Finding) + Send),
    ) -> BoxFuture<'a, Result<(), MachineError>> {
        Box::pin(async move {
            let state_dir =
                make_absolute(state_dir).map_err(machine_error("examine this machine"))?;
            let host = Host::local(StateDir::new(state_dir), wall_clock);
            run_checks(&host, report).await;
            Ok(())
        })
    }

    fn extract(
        &self,
        args: ExtractArgs,
    ) -> BoxFuture<'_, Result<(BackupId, Vec<String>), MachineError>> {
        Box::pin(crate::extract::extract(args))
    }

    fn list_disks(&self) -> BoxFuture<'_, Result<Vec<MachineDisk>, MachineError>> {
        Box::pin(async move {
            let disks = gantry_storage::list_machine_disks(&RealRunner).await;
            disks
                .map_err(DaemonError::context("list the disks"))
                .map_err(machine_error("list the disks"))
        })
    }

    fn create_volume_group(
        &self,
        name: String,
        disks: Vec<String>,
    ) -> BoxFuture<'_, Result<(), MachineError>> {
        Box::pin(async move {
            let result = gantry_storage::create_group(Arc::new(RealRunner), &name, &disks).await;
            let attempted = "create the volume group";
            result.map_err(DaemonError::context(attempted)).map_err(machine_error(attempted))
        })
    }

    fn read_installed_unit(&self) -> Option<String> {
        gantry_daemon::service::read_installed_unit()
    }

    fn node_name(&self, state_dir: &Path) -> Option<NodeName> {
        StateDir::new(state_dir).load_node().ok().flatten().map(|node| node.name)
    }

    fn log_command(&self, state_dir: &Path, line: &str) -> io::Result<bool> {
        crate::command_log::append(&StateDir::new(state_dir), line)
    }

    fn run_demo<'a>(
        &'a self,
        args: DemoArgs,
        print: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, Result<(), MachineError>> {
        let DemoArgs { directory, keep, offline } = args;
        let options = DemoOptions { directory, keep, offline };
        Box::pin(
            async move { run_demo(options, print).await.map_err(machine_error("show the demo")) },
        )
    }
}

async fn run(args: DaemonArgs) -> Result<(), DaemonError> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate =
        signal(SignalKind::terminate()).map_err(DaemonError::context("listen for SIGTERM"))?;
    let mut upgrade =
        signal(SignalKind::user_defined2()).map_err(DaemonError::context("listen for SIGUSR2"))?;
    let mut is_upgraded = false;
    let options = NodeOptions {
        state_dir: StateDir::new(make_absolute(args.state_dir)?),
        listen: args.listen,
        metrics: args.metrics,
        groups: LocalGroups {
            admin: args.admin_group,
            reader: args.reader_group,
            console: args.console_group,
        },
        crash_at: requested_crash_point(),
        providers: ProviderSet::default(),
        follows_host_shutdown: true,
    };
    adopt_orphans();
    let mut serving = gantry_daemon::local_access::lock_serving_file(&options.state_dir);
    let node = RunningNode::start(options.clone()).await?;
    let mut on_start = |node: &RunningNode| {
        serving.take_if(|_| !options.state_dir.socket().exists());
        let file = node.file();
        service::notify_ready(&format!("node {} of cluster {}", file.name, file.cluster_name));
        service::start_watchdog(node.system());
    };
    on_start(&node);
    let stop = async {
        tokio::select! {
            biased;
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
            // Do not notify the service manager: from its view, the daemon keeps running.
            _ = upgrade.recv() => return is_upgraded = true,
        }
        service::notify_stopping();
    };
    if run_with_restarts(node, &options, on_start, stop).await? == NodeExit::Left {
        return Ok(());
    }
    drop(serving);
    // A SIGTERM that arrived in the meantime takes precedence over the upgrade.
    if is_upgraded && terminate.recv().now_or_never().is_none() {
        tracing::info!("starting the installed program");
        let Err(error) = gantry_host::reexec();
        return Err(DaemonError::context("start the installed program")(error));
    }
    stop_guests_on_host_shutdown(&options.state_dir).await
}

fn adopt_orphans() {
    match OrphanReaper::adopt() {
        // Without it, dead orphans only stay in the process table.
        Ok(orphans) => drop(gantry_tasks::spawn_once(gantry_tasks::catch_panic(
            "orphans",
            orphans.reap_forever(),
        ))),
        Err(error) => {
            let error = ErrorChain(&error);
            tracing::warn!(%error, "cannot track which signals kill guests");
        }
    }
}

/// Shuts down the guests that the node has missed, for example because it was restarting.
async fn stop_guests_on_host_shutdown(state_dir: &StateDir) -> Result<(), DaemonError> {
    let Some(file) = state_dir.load_node()? else { return Ok(()) };
    if is_host_shutting_down(&RealRunner).await {
        shut_guests_down(&build_hypervisor_registry(state_dir, &file)?).await;
    }
    Ok(())
}

async fn initialise(args: InitArgs) -> Result<InitSummary, DaemonError> {
    let state_dir = StateDir::new(make_absolute(args.state_dir)?);
    let node_name = match args.node_name {
        Some(name) => name,
        None => host_name()?,
    };
    let mut address = choose_address(args.address, &node_name).await?;
    if let Some(version) = args.settings.primary_ip_version {
        address = restrict_to_version(address, version).await?;
    }
    let file_storage_dir =
        args.file_storage_dir.unwrap_or_else(|| state_dir.path().join("file-storage"));
    let mut settings = args.settings;
    let master_ip =
        cluster_address::choose_master_ip(args.master_ip, &args.cluster_name, &address, &settings)
            .await?;
    settings.set_master_ip(&master_ip);
    let options = InitOptions {
        cluster_name: args.cluster_name,
        node_name,
        address,
        enabled_hypervisors: args.enabled_hypervisors,
        enabled_disk_templates: args.enabled_disk_templates,
        file_storage_dir: file_storage_dir.display().to_string(),
        shared_file_storage_dir: args.shared_file_storage_dir.display().to_string(),
        nicparams: args.nicparams.apply_to(&default_nic_params()),
        mac_prefix: args.mac_prefix,
        beparams: args.beparams,
        hvparams: args.hvparams,
        candidate_pool_size: args.candidate_pool_size,
        settings,
        policy: args.policy,
        secondary_ip: args.secondary_ip,
    };
    let link = options.nicparams.link.clone();
    let file = init(&state_dir, options).await?;
    let NodeFile { cluster, name, address, .. } = file;
    let has_link = Path::new("/sys/class/net").join(&link).exists();
    Ok(InitSummary { cluster, node_name: name, address, master_ip: master_ip.ip, link, has_link })
}

fn summarize_local_log(state_dir: PathBuf) -> Result<LocalLogSummary, DaemonError> {
    let state_dir = StateDir::new(make_absolute(state_dir)?);
    let (file, saved) = read_log(&state_dir)?;
    let mut voters: Vec<String> =
        saved.voters.iter().map(|node| saved.state.name_of_node(*node)).collect();
    voters.sort_unstable();
    Ok(LocalLogSummary {
        cluster_name: file.cluster_name,
        node_name: file.name,
        last_revision: saved.last,
        journal_revision: read_journal_revision(&state_dir)?,
        last_entry_time: saved.at,
        voters,
        n_nodes: saved.state.nodes.len(),
        n_instances: saved.state.instances.len(),
        n_unfinished: saved.state.unfinished.len(),
        has_cluster_key: has_cluster_key(&state_dir, &saved.state)?,
    })
}

async fn import_local(args: ImportArgs) -> Result<ImportSummary, DaemonError> {
    let state_dir = StateDir::new(make_absolute(args.state_dir)?);
    let node_name = match args.node_name {
        Some(name) => name,
        None => host_name()?,
    };
    let options = ImportOptions {
        file: args.file,
        cluster_key: args.cluster_key,
        node_name,
        address: args.address,
    };
    let (file, other_nodes) = import(&state_dir, &options).await?;
    let NodeFile { cluster_name, name, address, .. } = file;
    Ok(ImportSummary { cluster_name, node_name: name, address, other_nodes })
}

async fn join_cluster(args: JoinArgs) -> Result<JoinSummary, DaemonError> {
    let token: JoinToken = args.token.parse().map_err(DaemonError::context("read the token"))?;
    let state_dir = StateDir::new(make_absolute(args.state_dir)?);
    let (address, is_address_guessed) = match (args.address, state_dir.load_node()?) {
        // The cluster may know a newer address.
        (None, Some(previous)) => (previous.address, true),
        (None, None) => (choose_address(None, &host_name()?).await?, true),
        (Some(explicit), _) => (validate_address(explicit).await?, false),
    };
    let file = join(&state_dir, &token, address, is_address_guessed).await?;
    Ok(JoinSummary {
        cluster: file.cluster,
        cluster_name: file.cluster_name,
        node_name: file.name,
        address: file.address,
    })
}

/// Returns the system time since the Unix epoch. Certificates must be compared with the real time,
/// not with a node's injected clock.
#[expect(clippy::disallowed_methods, reason = "a check of this machine, no part of a node")]
fn wall_clock() -> Duration {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default()
}

/// Makes the state directory's path absolute. Guests are found again by their paths, which must not
/// depend on the working directory.
fn make_absolute(path: PathBuf) -> Result<PathBuf, DaemonError> {
    std::path::absolute(path).map_err(DaemonError::context("find the state directory"))
}

fn host_name() -> Result<NodeName, DaemonError> {
    let name =
        nix::unistd::gethostname().map_err(DaemonError::context("ask for the host's name"))?;
    NodeName::new(&name.to_string_lossy())
        .map_err(DaemonError::context("use the host name as the node name; give another name"))
}

/// Returns the permanent damage to the node's files that `error` indicates, and the node's name.
fn find_damage(error: &DaemonError) -> Option<(Damage, &str)> {
    match error {
        DaemonError::JournalLost { node, .. } => Some((Damage::Journal, node.as_str())),
        DaemonError::LogLost { node, .. } => Some((Damage::Log, node.as_str())),
        DaemonError::StateDir(StateDirError::Identity { source, .. })
            if source.is_missing_or_corrupt() =>
        {
            Some((Damage::Keys, "NAME"))
        }
        DaemonError::Component { source, .. } => {
            Some((damage_from_source(source.as_ref())?, "NAME"))
        }
        _ => None,
    }
}

/// The errors of a newer log say themselves what to do.
fn is_from_newer_release(error: &DaemonError) -> bool {
    match error {
        DaemonError::StateDir(StateDirError::TooNew { .. }) => true,
        DaemonError::Component { source, .. } => matches!(
            source.downcast_ref(),
            Some(StartError::Journal(JournalError::Format { found, supported, .. }))
                if found > supported
        ),
        _ => false,
    }
}

fn damage_from_source(error: &(dyn std::error::Error + 'static)) -> Option<Damage> {
    if let Some(StartError::Journal(error)) = error.downcast_ref() {
        return error.is_damage().then_some(Damage::Journal);
    }
    match error.downcast_ref::<OpenError>()? {
        OpenError::Disk { source, .. } => source.is_corruption().then_some(Damage::Log),
        OpenError::Diverged { .. } => Some(Damage::Log),
        OpenError::StaleLog { .. } => Some(Damage::OlderLog),
        _ => None,
    }
}

#[derive(Clone, Copy)]
enum Damage {
    Journal,
    Keys,
    Log,
    OlderLog,
}

impl Damage {
    /// Recovery advice. `node` is the node's name, or a placeholder if the name is unknown.
    fn hints(self, node: &str) -> Vec<String> {
        let rejoin = format!(
            "to join again, run 'gantry node add --readd {node}' on another node and use its \
             token here; guests keep running"
        );
        match self {
            Self::Journal => vec![
                rejoin,
                "if no other node can become the master, 'gantry state recover' continues here \
                 with a new journal"
                    .to_owned(),
            ],
            Self::Keys => vec![
                rejoin,
                "if no other node can become the master, save the state with 'gantry state \
                 export', move the state directory away and use 'gantry state import'"
                    .to_owned(),
            ],
            Self::Log => vec![
                rejoin,
                "if no other node can become the master, use 'gantry state recover' on one that \
                 holds the log, or 'gantry state import' with a saved state"
                    .to_owned(),
            ],
            Self::OlderLog => vec![
                "put the newer log back if you still have it".to_owned(),
                "otherwise 'gantry state recover' continues with this one; the missing entries \
                 are lost"
                    .to_owned(),
            ],
        }
    }
}

/// Converts a daemon error, choosing its kind (and thus the exit code) and hints.
pub(crate) fn machine_error(attempted: &'static str) -> impl FnOnce(DaemonError) -> MachineError {
    move |error| {
        let damage = find_damage(&error);
        let mut hints = damage.map(|(damage, node)| damage.hints(node)).unwrap_or_default();
        let kind = match &error {
            _ if damage.is_some() => MachineErrorKind::CorruptConfiguration,
            DaemonError::JournalLost { .. } | DaemonError::LogLost { .. } => {
                MachineErrorKind::CorruptConfiguration
            }
            _ if is_from_newer_release(&error) => {
                hints.push("a newer release of Gantry has written this; install it again".into());
                MachineErrorKind::Failed
            }
            DaemonError::StateDir(StateDirError::Damaged { .. }) => {
                hints.push("restore node.json from a backup, or delete it and join again".into());
                hints.extend(Damage::Keys.hints("NAME").into_iter().take(1));
                MachineErrorKind::CorruptConfiguration
            }
            DaemonError::StateDir(StateDirError::InUse { .. }) => {
                hints.push("stop the daemon there first, or use another --state-dir".to_owned());
                MachineErrorKind::Failed
            }
            DaemonError::NotANode { .. } => {
                hints.push("create a cluster with 'gantry cluster init'".to_owned());
                hints.push("or join one with 'gantry join'".to_owned());
                MachineErrorKind::NotACluster
            }
            DaemonError::AlreadyInCluster { node, .. } => {
                let rejoin = "to join again, get a token with 'gantry node add --readd NAME'";
                hints.push(rejoin.replace("NAME", node.as_str()));
                hints.push("or use another --state-dir".to_owned());
                MachineErrorKind::WrongInput
            }
            DaemonError::Refused { fault, .. } if fault.code == FaultCode::HooksAbort => {
                hints.push(HOOKS_HINT.to_owned());
                MachineErrorKind::Failed
            }
            DaemonError::Input(_)
            | DaemonError::StateDir(StateDirError::SharedDirInside { .. }) => {
                MachineErrorKind::WrongInput
            }
            DaemonError::StateDir(_)
            | DaemonError::Refused { .. }
            | DaemonError::LogStopped { .. }
            | DaemonError::TaskFailed { .. }
            | DaemonError::Component { .. } => MachineErrorKind::Failed,
        };
        MachineError {
            kind,
            message: format!("cannot {attempted}"),
            source: Some(Box::new(error)),
            hints,
        }
    }
}
