//! The real implementation of `Tools`: operations that admin tools run on the local machine.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_client::Client;
use gantry_daemon::DaemonError;
use gantry_daemon::recovery::read_state;
use gantry_engine::state::ClusterState;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::tools::{
    AdoptAction, Confd, GatewayArgs, GatewayKey, GatewayUser, ListedUser, Tools,
};
use gantry_framework::machine::{MachineError, MachineErrorKind};
use gantry_gateway::UserChange;
use gantry_host::{Command, CommandRunner as _, RealRunner, accounts};
use gantry_link::identity::IdentityDir;
use gantry_model::accounts::PasswordHash;
use gantry_model::config::DetachedDisk;
use gantry_model::forecast::{Forecast, Scenario};
use gantry_model::hooks::HOOKS_TIMEOUT;
use gantry_model::ids::ClusterUuid;
use gantry_model::units::Timestamp;
use gantry_node::{ScriptDirectories, Scripts as _};
use gantry_wire::{ErrorChain, Role};
use serde_json::{Map, Value, json};

use crate::gateway;
use crate::machine::{LocalMachine, machine_error};

/// Timeout for `groupadd` and `useradd`, which wait up to 15 seconds for their file lock.
const ACCOUNT_TIMEOUT: Duration = Duration::from_secs(30);

impl Tools for LocalMachine {
    fn adopt<'a>(
        &'a self,
        ctx: &'a mut Context<'_>,
        action: AdoptAction,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        Box::pin(gantry_adopt::run(ctx, action))
    }

    fn read_configuration(&self, state: &[u8]) -> Result<Value, MachineError> {
        let saved = read_state(state).map_err(machine_error("read the configuration"))?;
        Ok(redacted_config(&saved.state))
    }

    fn cluster_of_certificate(&self, directory: &Path) -> Result<ClusterUuid, MachineError> {
        // Opening an identity directory would create it.
        let load = || IdentityDir::open(directory)?.load_credentials(Role::Admin);
        let credentials = directory.join(gantry_client::ADMIN_FILE).exists().then(load).transpose();
        let credentials = credentials.map_err(DaemonError::context("read the certificate"));
        let credentials = credentials.map_err(machine_error("find the other cluster"))?.flatten();
        credentials.map(|credentials| ClusterUuid(credentials.name().cluster.0)).ok_or_else(|| {
            MachineError {
                kind: MachineErrorKind::WrongInput,
                message: format!(
                    "{} is not a directory with an administrator's certificate",
                    directory.display()
                ),
                source: None,
                hints: vec![
                    "run `gantry cluster issue-certificate --role admin` in the other cluster"
                        .into(),
                ],
            }
        })
    }

    fn forecast(&self, scenario: Scenario) -> BoxFuture<'_, Result<Forecast, MachineError>> {
        Box::pin(async {
            gantry_sim::forecast::forecast(scenario)
                .await
                .map_err(machine_error("simulate the cluster"))
        })
    }

    fn run_watcher_hooks(&self, state_dir: PathBuf) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async move {
            let state_dir = std::path::absolute(&state_dir).unwrap_or(state_dir);
            let scripts = ScriptDirectories::for_state_dir(&state_dir);
            let mut failures = Vec::new();
            for script in scripts.find("watcher") {
                let command = Command::new(&script.path).timeout(HOOKS_TIMEOUT.into());
                if let Err(error) = scripts.run(command).await {
                    let error = ErrorChain(&error);
                    failures.push(format!("The watcher hook {} failed: {error}", script.name));
                }
            }
            failures
        })
    }

    fn run_program(
        &self,
        argv: Vec<String>,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<String, MachineError>> {
        Box::pin(async move {
            let mut argv = argv.into_iter();
            let command = Command::new(argv.next().unwrap_or_default()).args(argv);
            let command = command.inherit_env(&["PATH", "HOME", "SSH_AUTH_SOCK"]).timeout(timeout);
            let output = RealRunner.run(command).await.map_err(|error| MachineError {
                kind: MachineErrorKind::Failed,
                message: ErrorChain(&error).to_string(),
                source: None,
                hints: Vec::new(),
            });
            Ok(output?.text())
        })
    }

    fn create_group(&self, name: &'static str) -> BoxFuture<'_, Result<bool, MachineError>> {
        let creating = async move {
            if accounts::look_up_gid(name).map_err(DaemonError::context("look it up"))?.is_some() {
                return Ok(false);
            }
            let command = Command::new("/usr/sbin/groupadd").args(["--system", name]);
            let created = RealRunner.run(command.timeout(ACCOUNT_TIMEOUT)).await;
            created.map(|_| true).map_err(DaemonError::context("run groupadd"))
        };
        Box::pin(async { creating.await.map_err(machine_error("create a group")) })
    }

    fn create_user(
        &self,
        name: &'static str,
        group: &'static str,
    ) -> BoxFuture<'_, Result<bool, MachineError>> {
        let creating = async move {
            if accounts::look_up_account_by_name(name)
                .map_err(DaemonError::context("look it up"))?
                .is_some()
            {
                return Ok(false);
            }
            let command = Command::new("/usr/sbin/useradd").args(["--system", "--gid", group]);
            let command =
                command.args(["--home-dir", "/nonexistent", "--shell", "/bin/false", name]);
            let created = RealRunner.run(command.timeout(ACCOUNT_TIMEOUT)).await;
            created.map(|_| true).map_err(DaemonError::context("run useradd"))
        };
        Box::pin(async { creating.await.map_err(machine_error("create a user")) })
    }

    fn run_gateway(
        &self,
        client: Client,
        args: GatewayArgs,
    ) -> BoxFuture<'_, Result<(), MachineError>> {
        Box::pin(gateway::run(client, args))
    }

    fn change_gateway_user(
        &self,
        directory: &Path,
        name: &str,
        user: Option<GatewayUser>,
    ) -> Result<bool, MachineError> {
        let set = |GatewayUser { password, rights }| UserChange::Set { password, rights };
        let change = user.map_or(UserChange::Remove, set);
        gantry_gateway::change_user(directory, name, change).map_err(gateway::to_machine_error)
    }

    fn hash_password(&self, password: &str) -> PasswordHash {
        gantry_gateway::hash_password(password)
    }

    fn check_gateway_user(
        &self,
        name: &str,
        is_oidc: bool,
        rights: &str,
    ) -> Result<(), MachineError> {
        gantry_gateway::check_user(name, is_oidc, rights).map_err(gateway::to_machine_error)
    }

    fn list_gateway_users(&self, directory: &Path) -> Result<Vec<ListedUser>, MachineError> {
        let listed = |gantry_gateway::ListedUser { name, login, rights, problem }| ListedUser {
            name,
            login,
            rights,
            problem,
        };
        let users = gantry_gateway::list_users(directory).map_err(gateway::to_machine_error)?;
        Ok(users.into_iter().map(listed).collect())
    }

    fn make_gateway_key(&self, requested: GatewayKey) -> Result<Vec<u8>, MachineError> {
        gateway::make_key(requested).map_err(gateway::to_machine_error)
    }

    fn read_certificate_expiry(&self, file: &Path) -> Result<Timestamp, MachineError> {
        gateway::read_certificate(file)
            .map(|(_, valid)| valid.end)
            .map_err(gateway::to_machine_error)
    }

    fn query_confd<'a>(
        &'a self,
        confd: &'a Confd,
        query: (u8, Value),
    ) -> BoxFuture<'a, Result<Result<Value, Value>, MachineError>> {
        Box::pin(gateway::ask_confd(confd, query))
    }

    fn run_collector(
        &self,
        client: Client,
        name: String,
    ) -> BoxFuture<'_, Result<Value, MachineError>> {
        Box::pin(async move {
            gantry_gateway::collect_once(client, &name).await.map_err(gateway::to_machine_error)
        })
    }

    fn start_virtual_cluster<'a>(
        &'a self,
        directory: PathBuf,
        n_nodes: usize,
        print: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, Result<(), MachineError>> {
        Box::pin(async move {
            let result = crate::demo::start_virtual_cluster(&directory, n_nodes, print).await;
            result.map_err(machine_error("set up the virtual cluster"))
        })
    }
}

/// The configuration as JSON, limited to what the reader role may see.
fn redacted_config(state: &ClusterState) -> Value {
    let index_by = |key: &str, objects: &mut dyn Iterator<Item = Value>| -> Map<String, Value> {
        let entry = |object: Value| Some((object.pointer(key)?.as_str()?.to_owned(), object));
        objects.filter_map(entry).collect()
    };
    let redact_disk = |disk: &DetachedDisk| {
        let mut redacted = disk.clone();
        redacted.disk.location.redact();
        json!(redacted)
    };
    let mut instances = state.instances.values().map(|instance| json!(instance.redacted()));
    json!({
        "cluster": state.cluster,
        "master": state.master,
        "groups": index_by("/name", &mut state.groups.values().map(|group| json!(group))),
        "nodes": index_by("/name", &mut state.nodes.values().map(|node| json!(node))),
        "instances": index_by("/name", &mut instances),
        "networks": index_by("/name", &mut state.networks.values().map(|network| json!(network))),
        "filters": index_by("/uuid", &mut state.filters.values().map(|filter| json!(filter))),
        "disks": index_by("/disk/uuid", &mut state.detached.values().map(|disk| redact_disk(disk))),
    })
}
