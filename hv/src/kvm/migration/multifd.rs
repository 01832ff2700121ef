//! Migration over several connections, with QEMU's `multifd`.
//!
//! QEMU cannot be passed such connections. It makes them itself, to a socket that the daemon puts
//! into its jail for that moment.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use futures_util::future::BoxFuture;
use gantry_model::config::GuestSpec;
use tokio::net::UnixListener;

use super::CONNECT_TIMEOUT;
use crate::contract::Device;
use crate::contract::migration::{Endpoint, MigrationSockets, ParallelMigration};
use crate::error::{HvError, io_error};
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::taps::Routes;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::migration::Migrate;
use crate::kvm::run_dir::RunDir;
use crate::kvm::sandbox::run_as::Isolation;

/// Short, so that its path in the jail is no longer than those of the other sockets.
const SOCKET_NAME: &str = "m";

/// Whether QEMU can reach a socket. Another user without a jail cannot enter the run directory.
pub(super) fn is_supported(isolation: Isolation) -> bool {
    isolation.is_jailed || isolation.is_none()
}

/// The options of a QEMU that receives a guest over `n_channels` further connections. QMP could
/// enable those only before QEMU listens, and in its jail it can no longer begin to.
pub(crate) fn incoming_options(n_channels: u8) -> Vec<String> {
    if n_channels == 0 {
        return Vec::new();
    }
    let channels = format!("migration.multifd-channels={n_channels}");
    ["-global", "migration.x-multifd=on", "-global", &channels].map(str::to_owned).into()
}

/// Starts the migration, and returns QEMU's connections.
pub(super) async fn start(
    guest: &AttachedGuest,
    n_channels: u8,
) -> Result<MigrationSockets, HvError> {
    let isolation = guest.record().isolation;
    let path = socket_path(guest.run_dir(), isolation);
    let listen = move |dir: &RunDir| {
        let path = socket_path(dir, isolation);
        bind(&path, isolation.user()).map_err(io_error("listen at", &path))
    };
    let listener = UnixListener::from_std(guest.in_run_dir(listen).await?);
    let listener = listener.map_err(io_error("listen at", &path))?;
    let seen_by_qemu =
        if isolation.is_jailed { PathBuf::from("/").join(SOCKET_NAME) } else { path.clone() };
    let accept = async {
        guest
            .execute(Migrate { uri: &format!("unix:{}", seen_by_qemu.display()), resume: false })
            .await?;
        let accepted =
            tokio::time::timeout(CONNECT_TIMEOUT, accept_all(&listener, n_channels)).await;
        let accepted = accepted.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
        accepted.map_err(io_error("accept QEMU's connections at", &path))
    };
    let sockets = accept.await;
    guest
        .in_run_dir(move |_| std::fs::remove_file(&path).map_err(io_error("remove", &path)))
        .await?;
    sockets
}

fn socket_path(dir: &RunDir, isolation: Isolation) -> PathBuf {
    if isolation.is_jailed { dir.jail().join(SOCKET_NAME) } else { dir.path().join(SOCKET_NAME) }
}

fn bind(path: &std::path::Path, user: u32) -> std::io::Result<std::os::unix::net::UnixListener> {
    if path.try_exists()? {
        std::fs::remove_file(path)?;
    }
    let listener = std::os::unix::net::UnixListener::bind(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
    std::os::unix::fs::chown(path, Some(user), None)?;
    listener.set_nonblocking(true).map(|()| listener)
}

/// QEMU makes the other connections only when it has the main one.
async fn accept_all(listener: &UnixListener, n_channels: u8) -> std::io::Result<MigrationSockets> {
    let mut sockets = MigrationSockets { main: listener.accept().await?.0, channels: Vec::new() };
    for _ in 0..n_channels {
        sockets.channels.push(listener.accept().await?.0);
    }
    Ok(sockets)
}

impl ParallelMigration for KvmHypervisor {
    fn accept_parallel<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
        n_channels: u8,
    ) -> BoxFuture<'a, Result<Endpoint, HvError>> {
        Box::pin(self.accept_guest(spec, disks, Routes::AtLaunch, n_channels))
    }
}
