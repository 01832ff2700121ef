//! The gateway: a cluster over HTTP for programs and browsers, and over Ganeti's protocols.
//!
//! It is a client of the cluster and needs no privileges. `routes` is the table of all requests,
//! and `dispatch` takes each through login, permissions, limits and the audit log. `ganeti` has
//! the services that are not part of the remote API.
//!
//! Deliberately absent: any decision about the cluster. The master checks every job again.

#![warn(missing_docs)]

mod answer;
mod audit;
mod auth;
mod cache;
mod call;
mod compat;
mod dispatch;
mod error;
mod files;
mod metrics;
mod outage;
mod outbound;
mod routes;
mod server;
mod submit;
mod tables;
mod tls;
mod traces;
mod v2;
mod v3;
mod web;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_client::Client;
use gantry_model::errors::Fault;
use serde_json::Value;
use tokio::task::JoinSet;

pub use self::auth::oidc::OidcOptions;
pub use self::auth::users::{ListedUser, UserChange, change_user, check_user, list_users};
pub use self::compat::confd_client::ask_confd;
pub use self::compat::mond::collect_once;
pub use self::error::GatewayError;
pub use self::tls::{check_certificate, new_certificate};
pub use self::traces::{TARGET as TRACE_TARGET, TraceExport};

/// Proposes the moves that balance the node group of this name.
pub type Balancer = fn(Client, String) -> BoxFuture<'static, Result<Value, Fault>>;

/// What a gateway serves, and where.
#[derive(Clone, Debug)]
pub struct Options {
    /// Holds `users`, `rapi.pem`, `hmac.key`, `oidc-secret` and `audit.log`.
    pub directory: PathBuf,
    /// The remote API and the web interface.
    pub listen: Option<SocketAddr>,
    /// False if a proxy in front of it does that.
    pub uses_tls: bool,
    /// Whether a request without a login may read what Ganeti shows to anyone.
    pub allows_anonymous: bool,
    /// The provider of logins besides the users file.
    pub oidc: Option<OidcOptions>,
    /// Ganeti's monitoring agent.
    pub mond: Option<SocketAddr>,
    /// Ganeti's configuration daemon.
    pub confd: Option<SocketAddr>,
    /// The socket for Ganeti's own commands.
    pub luxi: Option<PathBuf>,
    /// The directory for the files `ssconf_*`.
    pub ssconf: Option<PathBuf>,
    /// The gateway does not know how to place instances.
    pub balancer: Balancer,
}

/// What all requests share.
struct Gateway {
    client: Client,
    options: Options,
    access: auth::Access,
    audit: audit::Audit,
    caches: cache::Caches,
    events: v3::events::Hub,
    jobs: v3::jobs::Followed,
    outage: outage::Outage,
}

/// Serves until `stop` ends. It sets the process's umask and raises its limit of open files.
///
/// # Errors
/// When an address is taken, or a file in the directory cannot be used.
pub async fn run(
    client: Client,
    options: Options,
    stop: impl Future<Output = ()>,
) -> Result<(), GatewayError> {
    files::prepare(&options.directory)?;
    let gateway = Arc::new(Gateway {
        access: auth::Access::new(&options)?,
        audit: audit::Audit::open(&options.directory)?,
        caches: cache::Caches::default(),
        events: v3::events::Hub::default(),
        jobs: v3::jobs::Followed::default(),
        outage: outage::Outage::default(),
        client,
        options,
    });
    // Dropping it ends the services.
    let mut services = JoinSet::new();
    let options = &gateway.options;
    if let Some(address) = options.listen {
        services.spawn(server::start(&gateway, address).await?);
        services.spawn(outage::watch(Arc::clone(&gateway)));
    }
    if let Some(address) = options.mond {
        services.spawn(compat::mond::start(&gateway, address).await?);
    }
    if let Some(address) = options.confd {
        services.spawn(compat::confd::start(&gateway, address).await?);
    }
    if let Some(path) = &options.luxi {
        services.spawn(compat::luxi::start(&gateway, path)?);
    }
    if let Some(directory) = &options.ssconf {
        services.spawn(compat::ssconf::start(&gateway, directory).await?);
    }
    tokio::select! {
        biased;
        () = stop => Ok(()),
        _ = services.join_next() => Err(GatewayError::ServiceEnded),
    }
}

/// The present time.
#[must_use]
pub fn now() -> gantry_model::units::Timestamp {
    gantry_model::units::Timestamp(jiff::Timestamp::now().as_microsecond().unsigned_abs())
}

/// The data behind a lock stay usable after a panic, because no change takes two steps.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

fn sha256(parts: &[&[u8]]) -> [u8; 32] {
    let mut hasher = ring::digest::Context::new(&ring::digest::SHA256);
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    hasher.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// 244 random bits, as 64 hexadecimal digits.
#[must_use]
pub fn secret() -> String {
    format!("{}{}", uuid::Uuid::new_v4().simple(), uuid::Uuid::new_v4().simple())
}
