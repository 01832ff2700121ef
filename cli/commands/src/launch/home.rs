//! Finds the cluster that `launch` works in, and creates one if this machine has none.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use gantry_client::LocalTransport;
use gantry_framework::context::{Context, NODE_FILE};
use gantry_framework::error::{CommandError, CommandErrorKind};
use gantry_framework::machine::{DEFAULT_PORT, MachineErrorKind};
use gantry_model::config::{InstancePolicy, MasterIpChoice, NicMode};
use gantry_model::ids::ClusterUuid;
use serde::{Deserialize, Serialize};

use crate::cluster::init::default_init_args;
use crate::installation::disk::file_error;

/// The file in a state directory that names the cluster which `launch` has created there.
const MARKER_FILE: &str = "launched";

const CLUSTER_NAME: &str = "gantry.internal";

/// The ports from which a user's daemon gets its own. They are below those that Linux hands out.
const USER_PORTS: std::ops::Range<u16> = 21_811..22_811;

/// The content of the marker file.
#[derive(Serialize, Deserialize)]
struct Marker {
    cluster: ClusterUuid,
    /// Without symbolic links.
    state_dir: PathBuf,
}

/// The cluster that `launch` has created in the state directory, if the command uses that one.
///
/// # Errors
/// If the directory is a copy. Its instances would have the disks of the original.
pub(super) fn find_own_cluster(ctx: &Context<'_>) -> Result<Option<ClusterUuid>, CommandError> {
    let state_dir = ctx.state_dir();
    let bytes = std::fs::read(state_dir.join(MARKER_FILE)).unwrap_or_default();
    let marker = serde_json::from_slice::<Marker>(&bytes).ok();
    let Some(marker) = marker.filter(|_| ctx.globals.endpoint.is_none()) else { return Ok(None) };
    if state_dir.canonicalize().map_err(file_error("find", &state_dir))? != marker.state_dir {
        let (here, original) = (state_dir.display(), marker.state_dir.display());
        let text = format!("{here} was copied or moved from {original}, where its disks belong");
        return Err(CommandError::argument(text).hint("use the original, or move this one back"));
    }
    Ok(Some(marker.cluster))
}

/// Whether a directory is missing or empty. Anything else may belong to a cluster, even if it
/// cannot be read or used now, and then no second one may be created.
fn is_unused(dir: &Path) -> bool {
    match dir.read_dir() {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

/// Starts the daemon of a cluster from `launch` if it is not running, as after a reboot.
pub(crate) async fn wake_own_cluster(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    let state_dir = ctx.state_dir();
    let is_own = find_own_cluster(ctx)?.is_some();
    // Root's daemon is a service, which the administrator may have stopped on purpose.
    let is_service = ctx.machine.is_root() && ctx.machine.read_installed_unit().is_some();
    if is_own
        && !is_service
        && state_dir.join(NODE_FILE).exists()
        && matches!(LocalTransport::connect(&state_dir).await, Ok(None))
    {
        ctx.warn(&format!("Starting the daemon of your cluster in {}", state_dir.display()))?;
        let state_dir = std::path::absolute(&state_dir).map_err(file_error("find", &state_dir))?;
        ctx.machine.clone().start_daemon(&state_dir).await?;
    }
    Ok(())
}

/// Connects to the configured cluster, or creates one if there is no trace of any.
pub(super) async fn ensure_cluster(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    if let Some(state_dir) = find_place_for_cluster(ctx) {
        create_cluster(ctx, state_dir).await?;
    } else {
        wake_own_cluster(ctx).await?;
    }
    ctx.client().await.map(drop).map_err(|error| {
        if error.kind != CommandErrorKind::NotACluster {
            return error;
        }
        error.hint("launch only creates a cluster if the state directory is empty")
    })
}

/// The directory for a new cluster; `None` if one is configured, whether it can be reached or not.
pub(super) fn find_place_for_cluster(ctx: &Context<'_>) -> Option<PathBuf> {
    let configured = ctx.state_dir();
    if ctx.globals.endpoint.is_some() || !is_unused(&configured) {
        return None;
    }
    let own = ctx.explicit_state_dir().or_else(|| ctx.user_state_dir());
    Some(own.unwrap_or(configured))
}

async fn create_cluster(ctx: &mut Context<'_>, state_dir: PathBuf) -> Result<(), CommandError> {
    let state_dir = std::path::absolute(&state_dir).map_err(file_error("find", &state_dir))?;
    if !is_unused(&state_dir) {
        let text = format!("{} has no cluster, but is not empty", state_dir.display());
        return Err(CommandError::argument(text).hint("move it away, or set GANTRY_STATE_DIR"));
    }
    let machine = ctx.machine.clone();
    let warnings = machine.check_for_launch(&state_dir)?;
    ctx.warn(&format!(
        "This machine has no cluster, so one is created in {}",
        state_dir.display()
    ))?;
    warnings.iter().try_for_each(|warning| ctx.warn(&format!("Warning: {warning}")))?;

    if state_dir.exists() {
        let private = std::fs::Permissions::from_mode(0o700);
        std::fs::set_permissions(&state_dir, private).map_err(file_error("protect", &state_dir))?;
    }
    let mut init = default_init_args(CLUSTER_NAME, state_dir.clone())?;
    init.master_ip = Some(MasterIpChoice::Disabled);
    init.policy = InstancePolicy::without_bounds(init.enabled_disk_templates.clone());
    if !machine.is_root() {
        init.nicparams.mode = Some(NicMode::User);
        init.address = Some(format!("{}:{}", Ipv4Addr::LOCALHOST, find_free_port()?));
    }
    let created = match machine.init_cluster(init.clone()).await {
        // A machine without a network has no address for other nodes.
        Err(error) if error.kind == MachineErrorKind::WrongInput && init.address.is_none() => {
            init.address = Some(format!("{}:{DEFAULT_PORT}", Ipv4Addr::LOCALHOST));
            let created = machine.init_cluster(init).await?;
            ctx.warn("Warning: This machine has no network, so other nodes cannot join yet")?;
            created
        }
        created => created?,
    };
    write_marker(&state_dir, created.cluster).map_err(file_error("write in", &state_dir))?;
    if !machine.start_daemon(&state_dir).await? {
        ctx.warn(
            "Its daemon keeps running. After a reboot, `gantry launch` or `gantry ssh` starts it.",
        )?;
    }
    Ok(())
}

fn write_marker(state_dir: &Path, cluster: ClusterUuid) -> std::io::Result<()> {
    let marker = Marker { cluster, state_dir: state_dir.canonicalize()? };
    std::fs::write(state_dir.join(MARKER_FILE), serde_json::to_vec(&marker)?)
}

/// Starts at a port of the user's own, because the daemons of others may not be running now.
fn find_free_port() -> Result<u16, CommandError> {
    let skipped = nix::unistd::geteuid().as_raw() as usize % USER_PORTS.len();
    let mut ports = USER_PORTS.cycle().skip(skipped).take(USER_PORTS.len());
    let free = ports.find(|port| UdpSocket::bind((Ipv4Addr::LOCALHOST, *port)).is_ok());
    free.ok_or_else(|| CommandError::failure("no UDP port is free on the loopback interface"))
}
