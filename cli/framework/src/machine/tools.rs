//! What the administrator's tools need done by the daemon's code, given by the binary.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use gantry_client::Client;
use gantry_model::config::Cluster;
use gantry_model::forecast::{Forecast, Scenario};
use gantry_model::ids::ClusterUuid;
use gantry_model::units::Timestamp;
use serde_json::Value;

use crate::machine::MachineError;

/// `gantry gateway run`. Its help has the meaning of each field.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "they are the command's options")]
pub struct GatewayArgs {
    pub directory: PathBuf,
    pub listen: Option<SocketAddr>,
    pub uses_tls: bool,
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
}

/// A line in the users file of a gateway, without its password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedUser {
    pub name: String,
    /// `argon2`, `HA1`, `cleartext`, `oidc` or `unknown`.
    pub login: &'static str,
    pub rights: String,
    /// Why the line is ignored.
    pub problem: Option<String>,
}

/// A user of a gateway.
#[derive(Clone, PartialEq, Eq)]
pub struct GatewayUser {
    /// `None` for a user of the OpenID Connect provider.
    pub password: Option<String>,
    /// Such as `read,operate:tag=web`.
    pub rights: String,
}

/// A file of the gateways that is to be replaced.
#[derive(Clone)]
pub enum GatewayKey {
    /// `rapi.pem`, self-signed, for the cluster and these hosts.
    NewCertificate(Box<Cluster>, Vec<String>),
    /// `rapi.pem`, from this file.
    Certificate(PathBuf),
    /// `hmac.key`.
    Confd,
}

/// A confd, and how to sign the questions to it.
#[derive(Clone, PartialEq, Eq)]
pub struct Confd {
    /// `HOST:PORT`.
    pub address: String,
    /// Instead of the content of `key_file`.
    pub key: Option<String>,
    pub key_file: PathBuf,
}

/// The work behind `simulate` and Ganeti's tools.
pub trait Tools {
    /// The configuration in a saved state, without secrets: an object with `cluster`, and with
    /// `groups`, `nodes`, `instances`, `networks`, `filters` and `disks` by name or id.
    ///
    /// # Errors
    /// When it is no saved state of this version.
    fn configuration(&self, state: &[u8]) -> Result<Value, MachineError>;

    /// The cluster for which a directory has a certificate.
    ///
    /// # Errors
    /// When it has none for an administrator.
    fn cluster_of_certificate(&self, directory: &Path) -> Result<ClusterUuid, MachineError>;

    /// Plays a failure through in a simulated copy of a cluster.
    fn forecast(&self, scenario: Scenario) -> BoxFuture<'_, Result<Forecast, MachineError>>;

    /// Runs the scripts in the hook directory `watcher`, and returns a line for each that fails.
    fn run_watcher_hooks(&self, state_dir: PathBuf) -> BoxFuture<'_, Vec<String>>;

    /// Runs a program of this machine for the user, and returns its output.
    fn run_program(
        &self,
        words: Vec<String>,
        time: std::time::Duration,
    ) -> BoxFuture<'_, Result<String, MachineError>>;

    /// Creates a group of this machine; false if it exists already.
    fn create_group(&self, name: &'static str) -> BoxFuture<'_, Result<bool, MachineError>>;

    /// Creates an account for a service, in an existing group; false if it exists already.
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

    /// Sets a user of a gateway, or with `None` removes it. Returns whether it existed.
    ///
    /// # Errors
    /// When the name or the rights are invalid, or the file cannot be written.
    fn change_gateway_user(
        &self,
        directory: &Path,
        name: &str,
        user: Option<GatewayUser>,
    ) -> Result<bool, MachineError>;

    /// Checks all of a user of a gateway but its password.
    ///
    /// # Errors
    /// When the name or the rights are invalid.
    fn check_gateway_user(
        &self,
        name: &str,
        is_oidc: bool,
        rights: &str,
    ) -> Result<(), MachineError>;

    /// The users of a gateway, in the order of their lines.
    ///
    /// # Errors
    /// When the file cannot be read.
    fn gateway_users(&self, directory: &Path) -> Result<Vec<ListedUser>, MachineError>;

    /// The content of that file.
    ///
    /// # Errors
    /// When a given certificate cannot be read, has no key, or is not valid now.
    fn gateway_key(&self, wanted: GatewayKey) -> Result<Vec<u8>, MachineError>;

    /// When the first certificate in a PEM file expires.
    ///
    /// # Errors
    /// When the file cannot be read, or has no certificate.
    fn certificate_end(&self, file: &Path) -> Result<Timestamp, MachineError>;

    /// Sends a question of this type (row X173). The inner error is confd's refusal.
    fn ask_confd<'a>(
        &'a self,
        confd: &'a Confd,
        question: (u8, Value),
    ) -> BoxFuture<'a, Result<Result<Value, Value>, MachineError>>;

    /// The report of one collector of the monitoring agent.
    fn collect(&self, client: Client, name: String) -> BoxFuture<'_, Result<Value, MachineError>>;

    /// Starts a cluster of `n_nodes` daemons on loopback, with all their files in `directory`, and
    /// leaves it running. It tells what happens through `say`, line by line.
    fn virtual_cluster<'a>(
        &'a self,
        directory: PathBuf,
        n_nodes: usize,
        say: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, Result<(), MachineError>>;
}
