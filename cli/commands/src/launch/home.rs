//! Finds the cluster that `launch` works in, and creates one if this machine has none.

use std::ffi::OsString;
use std::io::{ErrorKind, Write as _};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use gantry_client::LocalTransport;
use gantry_framework::context::{Context, NODE_FILE};
use gantry_framework::error::{CommandError, CommandErrorKind};
use gantry_framework::machine::{DEFAULT_PORT, MachineErrorKind};
use gantry_model::config::{InstancePolicy, MasterIpChoice, NicMode};
use gantry_model::ids::ClusterUuid;

use crate::cluster::init::default_init_args;
use crate::installation::disk::file_error;

/// The file that marks the state directory of a cluster from `launch`. It has the directory's path,
/// without symbolic links.
const MARKER_FILE: &str = "launched";

/// The marker's name until the cluster is complete. No daemon has run in such a directory.
const UNFINISHED_FILE: &str = "launching";

/// The file that any failed `gantry cluster init` or `gantry join` leaves behind.
const LOCK_FILE: &str = "lock";

const CLUSTER_NAME: &str = "gantry.internal";

/// The ports from which a user's daemon gets its own. They are below those that Linux hands out.
const USER_PORTS: std::ops::Range<u16> = 21_811..22_811;

/// Whether the command uses a cluster that `launch` has created.
///
/// # Errors
/// If the directory is a copy. Its instances would have the disks of the original.
pub(crate) fn is_own_cluster(ctx: &Context<'_>) -> Result<bool, CommandError> {
    let state_dir = ctx.state_dir();
    let marker = std::fs::read(state_dir.join(MARKER_FILE)).ok();
    let Some(marker) = marker.filter(|_| ctx.globals.endpoint.is_none()) else { return Ok(false) };
    let original = PathBuf::from(OsString::from_vec(marker));
    if state_dir.canonicalize().map_err(file_error("find", &state_dir))? != original {
        let (here, original) = (state_dir.display(), original.display());
        let text = format!("{here} was copied or moved from {original}, where its disks belong");
        return Err(CommandError::argument(text).hint("use the original, or move this one back"));
    }
    Ok(true)
}

/// Whether `launch` has failed or was interrupted while it created a cluster here.
pub(super) fn is_unfinished(dir: &Path) -> bool {
    dir.join(UNFINISHED_FILE).exists() && !dir.join(NODE_FILE).exists()
}

/// The cluster from `launch` whose files are all that this directory has. A daemon moves them into
/// a directory of their own when its cluster is destroyed.
pub(super) fn find_destroyed_cluster(dir: &Path) -> Option<ClusterUuid> {
    let names = dir.read_dir().ok()?.flatten().map(|entry| entry.file_name());
    let archives: Vec<ClusterUuid> =
        names.filter_map(|name| name.to_str()?.strip_prefix("left-")?.parse().ok()).collect();
    let [cluster] = archives[..] else { return None };
    let was_launched = dir.join(format!("left-{cluster}")).join(MARKER_FILE).exists();
    let is_reused = [NODE_FILE, "admin.pem"].iter().any(|name| dir.join(name).exists());
    (was_launched && !is_reused).then_some(cluster)
}

/// Whether a directory is missing or as good as empty. Anything else may belong to a cluster, even
/// if it cannot be read or used now, and then no second one may be created.
fn is_unused(dir: &Path) -> bool {
    match dir.read_dir() {
        Ok(mut entries) => {
            is_unfinished(dir)
                || entries.all(|entry| entry.is_ok_and(|e| e.file_name() == LOCK_FILE))
        }
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

/// Starts the daemon of a cluster from `launch` if it is not running, as after a reboot. Returns
/// whether it has done so.
pub(crate) async fn wake_own_cluster(ctx: &mut Context<'_>) -> Result<bool, CommandError> {
    let state_dir = ctx.state_dir();
    let state_dir = std::path::absolute(&state_dir).map_err(file_error("find", &state_dir))?;
    if ctx.globals.endpoint.is_some() || !state_dir.join(NODE_FILE).exists() {
        return Ok(false);
    }
    let is_new =
        std::fs::rename(state_dir.join(UNFINISHED_FILE), state_dir.join(MARKER_FILE)).is_ok();
    // Root's daemon is a service, which the administrator may have stopped on purpose.
    let is_service = ctx.machine.is_root() && ctx.machine.read_installed_unit().is_some();
    if !is_own_cluster(ctx)?
        || (is_service && !is_new)
        || !matches!(LocalTransport::connect(&state_dir).await, Ok(None))
    {
        return Ok(false);
    }
    if !is_new {
        ctx.warn(&format!("Starting the daemon of your cluster in {}", state_dir.display()))?;
    }
    let starts_at_boot = ctx.machine.clone().start_daemon(&state_dir).await?;
    if is_new && !starts_at_boot {
        ctx.warn(
            "Its daemon keeps running. After a reboot, `gantry launch` or `gantry ssh` starts it.",
        )?;
    }
    Ok(true)
}

/// Connects to the configured cluster, or creates one if there is no trace of any.
pub(super) async fn ensure_cluster(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    if let Some(state_dir) = find_place_for_cluster(ctx) {
        create_cluster(ctx, state_dir).await?;
    }
    wake_own_cluster(ctx).await?;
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

    if is_unfinished(&state_dir) {
        machine.remove_node(&state_dir).await?;
    }
    prepare_state_dir(&state_dir).map_err(file_error("write in", &state_dir))?;
    let mut init = default_init_args(CLUSTER_NAME, state_dir.clone())?;
    init.master_ip = Some(MasterIpChoice::Disabled);
    init.policy = InstancePolicy::without_bounds(init.enabled_disk_templates.clone());
    if !machine.is_root() {
        init.nicparams.mode = Some(NicMode::User);
        init.address = Some(choose_loopback_address()?.to_string());
    }
    match machine.init_cluster(init.clone()).await {
        // A machine without a network has no address for other nodes.
        Err(error) if error.kind == MachineErrorKind::WrongInput && init.address.is_none() => {
            init.address = Some(format!("{}:{DEFAULT_PORT}", Ipv4Addr::LOCALHOST));
            machine.init_cluster(init).await?;
            ctx.warn("Warning: This machine has no network, so other nodes cannot join yet")
        }
        created => Ok(created.map(drop)?),
    }
}

fn prepare_state_dir(state_dir: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(state_dir)?;
    std::fs::set_permissions(state_dir, std::fs::Permissions::from_mode(0o700))?;
    let mut marker = std::fs::File::create(state_dir.join(UNFINISHED_FILE))?;
    marker.write_all(state_dir.canonicalize()?.as_os_str().as_encoded_bytes())?;
    marker.sync_all()
}

/// A random address in 127.0.0.0/8. A free port of 127.0.0.1 could belong to another cluster whose
/// daemon is not running now.
fn choose_loopback_address() -> Result<SocketAddr, CommandError> {
    let [second, third, fourth, ..] = uuid::Uuid::new_v4().into_bytes();
    let host = Ipv4Addr::new(127, second, third, fourth.clamp(2, 254));
    let mut addresses = USER_PORTS.map(|port| SocketAddr::from((host, port)));
    let free = addresses.find(|address| UdpSocket::bind(address).is_ok());
    free.ok_or_else(|| CommandError::failure("no UDP port is free on the loopback interface"))
}
