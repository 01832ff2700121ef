//! The gateway, which serves a cluster over HTTP and over Ganeti's protocols.
//!
//! The gateway is an unprivileged client of the cluster. `routes` lists all requests, `router`
//! hands them to axum, and `dispatch` takes each through login, permissions, limits and the audit
//! log. `compat` holds the Ganeti services that are not part of the remote API.
//!
//! The gateway makes no decisions about the cluster: the master validates every job again.

#![warn(missing_docs)]

mod acme;
mod audit;
mod auth;
mod cache;
mod call;
mod compat;
mod dispatch;
mod error;
mod files;
mod instance_table;
mod metrics;
mod outage;
mod outbound;
mod proxies;
mod response;
mod router;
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
use gantry_model::forecast::{Forecast, Scenario};
use tokio::task::JoinSet;

pub use self::auth::oidc::OidcOptions;
pub use self::auth::users::{
    ListedUser, UserChange, change_user, check_user, hash_password, list_users,
};
pub use self::compat::confd_client::query_confd;
pub use self::compat::mond::collect_once;
pub use self::error::GatewayError;
pub use self::proxies::TrustedProxies;
pub use self::tls::{check_certificate, new_certificate};
pub use self::traces::{FlushGuard, TARGET as TRACE_TARGET, TraceExport};

/// Proposes instance moves that balance the named node group.
pub type Balancer = fn(Client, String) -> BoxFuture<'static, Result<gantry_api::Balance, Fault>>;

/// Simulates the failure of nodes.
pub type Forecaster = fn(Scenario) -> BoxFuture<'static, Result<Forecast, Fault>>;

/// The services that a gateway runs and their addresses.
#[derive(Clone, Debug)]
pub struct Options {
    /// Holds `users`, `rapi.pem`, `acme.pem`, `hmac.key`, `oidc-secret` and `audit.log`.
    pub directory: PathBuf,
    /// The address of the remote API and the web interface.
    pub listen: Option<SocketAddr>,
    /// False if a reverse proxy terminates TLS.
    pub uses_tls: bool,
    /// The address at which the challenges of an ACME CA are answered, in plain HTTP.
    pub acme_listen: Option<SocketAddr>,
    /// The reverse proxies that may name the address of a client, for limits and the audit log.
    pub trusted_proxies: TrustedProxies,
    /// Whether anonymous requests may read what Ganeti shows without a login.
    pub allows_anonymous: bool,
    /// An OIDC provider, used in addition to the passwords in the users file.
    pub oidc: Option<OidcOptions>,
    /// The address of the Ganeti-compatible monitoring agent.
    pub mond: Option<SocketAddr>,
    /// The address of the Ganeti-compatible configuration daemon.
    pub confd: Option<SocketAddr>,
    /// The path of the LUXI socket for Ganeti's own commands.
    pub luxi: Option<PathBuf>,
    /// The directory for the `ssconf_*` files.
    pub ssconf: Option<PathBuf>,
    /// Supplied by the caller, because the gateway contains no placement logic.
    pub balancer: Balancer,
    /// Supplied by the caller, because the gateway contains no simulation.
    pub forecaster: Forecaster,
}

/// State shared by all requests.
struct Gateway {
    client: Client,
    options: Options,
    access: auth::Access,
    audit: audit::AuditLog,
    caches: cache::Caches,
    events: v3::events::EventHub,
    jobs: v3::jobs::FollowedJobs,
    outage: outage::Outage,
}

/// Serves until `stop` completes. Sets the process's umask and raises its open file limit.
///
/// # Errors
/// - [`GatewayError::Input`] if the options are invalid.
/// - [`GatewayError::File`] if a file or directory cannot be used.
/// - [`GatewayError::HttpClient`] if OIDC is configured and the CA file is unusable.
/// - [`GatewayError::Listen`] if an address cannot be bound.
/// - [`GatewayError::Cluster`] if a service needs the cluster to start and cannot reach it.
/// - [`GatewayError::ServiceEnded`] if a service panics.
pub async fn run(
    client: Client,
    options: Options,
    stop: impl Future<Output = ()>,
) -> Result<(), GatewayError> {
    files::prepare(&options.directory)?;
    let outage = outage::Outage::default();
    let gateway = Arc::new(Gateway {
        access: auth::Access::new(client.clone(), outage.clone(), &options)?,
        audit: audit::AuditLog::open(&options.directory)?,
        caches: cache::Caches::default(),
        events: v3::events::EventHub::default(),
        jobs: v3::jobs::FollowedJobs::default(),
        outage,
        client,
        options,
    });
    // Dropping the set aborts the services.
    let mut services = JoinSet::new();
    let options = &gateway.options;
    if let Some(address) = options.listen {
        services.spawn(server::start(&gateway, address).await?);
        services.spawn(outage::watch(Arc::clone(&gateway)));
        services.spawn(preload(Arc::clone(&gateway)));
        if options.uses_tls {
            services.spawn(acme::follow_certificate(Arc::clone(&gateway)));
        }
    }
    if let Some(address) = options.acme_listen {
        services.spawn(acme::serve_challenges(&gateway, address).await?);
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

/// Prepares what the first visitor needs; 20,000 instances take half a second to read. If that
/// fails, the first request does it. A service must not end.
async fn preload(gateway: Arc<Gateway>) {
    let files = tokio::task::spawn_blocking(web::compress_first_files);
    let _cached = tokio::join!(files, gateway.caches.v3_instances.rows(&gateway.client));
    std::future::pending::<()>().await;
}

/// The current wall-clock time.
#[must_use]
pub fn now() -> gantry_model::units::Timestamp {
    gantry_model::units::Timestamp(jiff::Timestamp::now().as_microsecond().unsigned_abs())
}

fn sha256(parts: &[&[u8]]) -> [u8; 32] {
    let mut hasher = ring::digest::Context::new(&ring::digest::SHA256);
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    hasher.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Generates 244 random bits as 64 hexadecimal digits.
#[must_use]
pub fn random_secret() -> String {
    format!("{}{}", uuid::Uuid::new_v4().simple(), uuid::Uuid::new_v4().simple())
}
