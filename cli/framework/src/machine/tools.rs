//! The interface to the daemon code that administration tools need. The binary implements it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use gantry_client::Client;
use gantry_model::accounts::PasswordHash;
use gantry_model::config::Cluster;
use gantry_model::forecast::{Forecast, Scenario};
use gantry_model::ids::ClusterUuid;
use gantry_model::names::NodeName;
use gantry_model::units::Timestamp;
use serde_json::Value;

use crate::context::Context;
use crate::error::CommandError;
use crate::machine::MachineError;

/// Where the gateway service keeps its users, keys and audit log.
pub const GATEWAY_DIRECTORY: &str = "/var/lib/gantry-gateway";

/// The commands of `gantry adopt`. Their help describes them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "they are the commands and their options")]
pub enum AdoptAction {
    Check,
    Start { force: bool },
    Status,
    HandBack { force: bool, restart: bool, lost_nodes: Vec<NodeName> },
    Commit { force: bool },
    Serve,
}

/// Arguments of `gantry gateway run`. The command's help describes each field.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "they are the command's options")]
pub struct GatewayArgs {
    pub directory: PathBuf,
    pub listen: Option<SocketAddr>,
    pub uses_tls: bool,
    pub acme_listen: Option<SocketAddr>,
    pub trusted_proxies: Vec<ipnet::IpNet>,
    pub allows_anonymous: bool,
    pub oidc: Option<OidcArgs>,
    pub mond: Option<SocketAddr>,
    pub confd: Option<SocketAddr>,
    pub luxi: Option<PathBuf>,
    pub ssconf: Option<PathBuf>,
    pub debug: u8,
}

/// The options of `gantry gateway run` for OpenID Connect.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "they are the command's options")]
pub struct OidcArgs {
    pub issuer: String,
    pub client_id: String,
    pub public_url: String,
    pub scopes: String,
    pub user_claim: String,
    pub groups_claim: String,
}

/// A line in the users file of a gateway, without its password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedUser {
    pub name: String,
    /// How the user logs in: `argon2`, `HA1`, `cleartext`, `oidc` or `unknown`.
    pub login: &'static str,
    pub rights: String,
    /// The reason why the line is ignored, if it is.
    pub problem: Option<String>,
}

/// A user of a gateway.
#[derive(Clone, PartialEq, Eq)]
pub struct GatewayUser {
    /// The password, or `None` for a user of the OpenID Connect provider.
    pub password: Option<String>,
    /// The user's rights, such as `read,operate:tag=web`.
    pub rights: String,
}

/// A gateway key or certificate to generate or load.
#[derive(Clone)]
pub enum GatewayKey {
    /// A new self-signed `rapi.pem` for the cluster and these host names.
    NewCertificate(Box<Cluster>, Vec<String>),
    /// A `rapi.pem` loaded from this file.
    Certificate(PathBuf),
    /// A new `hmac.key` for confd.
    Confd,
}

/// The address of a confd server and the HMAC key that signs queries to it.
#[derive(Clone, PartialEq, Eq)]
pub struct Confd {
    /// `HOST:PORT`.
    pub address: String,
    /// The HMAC key itself. It overrides the content of `key_file`.
    pub key: Option<String>,
    pub key_file: PathBuf,
}

/// The operations behind `gantry simulate`, the gateway commands and Ganeti's tools.
pub trait Tools {
    /// Returns the configuration in an exported state, without secrets. The result is an object
    /// with `cluster`, and with `groups`, `nodes`, `instances`, `networks`, `filters` and `disks`
    /// keyed by name or ID.
    ///
    /// # Errors
    /// If `state` was not exported by this version.
    fn read_configuration(&self, state: &[u8]) -> Result<Value, MachineError>;

    /// Returns the cluster that issued the certificate in `directory`.
    ///
    /// # Errors
    /// If the directory has no administrator certificate.
    fn cluster_of_certificate(&self, directory: &Path) -> Result<ClusterUuid, MachineError>;

    /// Runs a command of `gantry adopt`, which needs hypervisors, storage and the daemon's code.
    fn adopt<'a>(
        &'a self,
        ctx: &'a mut Context<'_>,
        action: AdoptAction,
    ) -> BoxFuture<'a, Result<(), CommandError>>;

    /// Simulates a node failure on a copy of the cluster.
    fn forecast(&self, scenario: Scenario) -> BoxFuture<'_, Result<Forecast, MachineError>>;

    /// Runs the scripts in the hook directory `watcher`, and returns a line for each that fails.
    fn run_watcher_hooks(&self, state_dir: PathBuf) -> BoxFuture<'_, Vec<String>>;

    /// Runs a local program in `/`, and returns its output. `argv` includes the program's path.
    fn run_program(
        &self,
        argv: Vec<String>,
        timeout: std::time::Duration,
    ) -> BoxFuture<'_, Result<String, MachineError>>;

    /// Creates a Unix group. Returns `false` if it already exists.
    fn create_group(&self, name: &'static str) -> BoxFuture<'_, Result<bool, MachineError>>;

    /// Creates a service account in an existing group. Returns `false` if it already exists.
    fn create_user(
        &self,
        name: &'static str,
        group: &'static str,
    ) -> BoxFuture<'_, Result<bool, MachineError>>;

    /// Runs the gateway until SIGTERM or Ctrl-C.
    fn run_gateway(
        &self,
        client: Client,
        args: GatewayArgs,
    ) -> BoxFuture<'_, Result<(), MachineError>>;

    /// Adds or replaces a gateway user, or removes it if `user` is `None`. Returns whether it
    /// existed.
    ///
    /// # Errors
    /// If the name or the rights are invalid, or the users file cannot be written.
    fn change_gateway_user(
        &self,
        directory: &Path,
        name: &str,
        user: Option<GatewayUser>,
    ) -> Result<bool, MachineError>;

    /// Hashes a user's password in the way that gateways check it.
    fn hash_password(&self, password: &str) -> PasswordHash;

    /// Validates everything about a gateway user except the password.
    ///
    /// # Errors
    /// If the name or the rights are invalid.
    fn check_gateway_user(
        &self,
        name: &str,
        is_oidc: bool,
        rights: &str,
    ) -> Result<(), MachineError>;

    /// Lists the gateway's users in file order.
    ///
    /// # Errors
    /// If the users file cannot be read.
    fn list_gateway_users(&self, directory: &Path) -> Result<Vec<ListedUser>, MachineError>;

    /// Generates or loads `key` and returns the content for its file.
    ///
    /// # Errors
    /// If a supplied certificate cannot be read, has no private key, or is not currently valid.
    fn make_gateway_key(&self, key: GatewayKey) -> Result<Vec<u8>, MachineError>;

    /// Returns the expiry time of the first certificate in a PEM file.
    ///
    /// # Errors
    /// If the file cannot be read or contains no certificate.
    fn read_certificate_expiry(&self, file: &Path) -> Result<Timestamp, MachineError>;

    /// Sends a confd query, given as request type and payload. The inner `Err` is confd's error
    /// reply.
    fn query_confd<'a>(
        &'a self,
        confd: &'a Confd,
        query: (u8, Value),
    ) -> BoxFuture<'a, Result<Result<Value, Value>, MachineError>>;

    /// Returns the report of one data collector of the monitoring agent.
    fn run_collector(
        &self,
        client: Client,
        name: String,
    ) -> BoxFuture<'_, Result<Value, MachineError>>;

    /// Starts a cluster of `n_nodes` daemons on loopback, with all their files in `directory`, and
    /// leaves it running. Calls `print` for each line of progress.
    fn start_virtual_cluster<'a>(
        &'a self,
        directory: PathBuf,
        n_nodes: usize,
        print: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, Result<(), MachineError>>;
}
