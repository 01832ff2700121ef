//! Runs Ceph's programs as the client of one pool, and explains their failures.

use std::time::Duration;

use gantry_host::{Command, CommandError, CommandRunner};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{
    EXIT_ACCESS_DENIED, EXIT_BUSY, EXIT_NOT_PERMITTED, EXIT_TIMED_OUT, exit_code, stderr_contains,
};
use crate::error::StorageError;

const RBD: &str = "/usr/bin/rbd";
const CEPH: &str = "/usr/bin/ceph";
const RADOS: &str = "/usr/bin/rados";

/// Without these options, the programs wait forever for an unresponsive cluster. Shorter timeouts
/// fail jobs while the monitors elect a leader; longer ones exceed the node's time to answer a
/// query.
const TIMEOUT_OPTIONS: [&str; 3] =
    ["--client_mount_timeout=20", "--rados_mon_op_timeout=20", "--rados_osd_op_timeout=60"];

/// How long a command on an image may take. Removing a large image takes minutes.
const RBD_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// How long the other commands may take. Each is one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// A pool, and how to reach it. The programs read the client's key from Ceph's keyring, so it is
/// never in a command line.
#[derive(Clone, Copy)]
pub(super) struct CephPool<'a> {
    pub(super) runner: &'a dyn CommandRunner,
    pub(super) name: &'a str,
    /// Empty for the default namespace.
    pub(super) namespace: &'a str,
    /// The client's id; empty for Ceph's default.
    pub(super) user: &'a str,
    /// The path of Ceph's configuration file. Empty for the default.
    pub(super) conf: &'a str,
}

/// The options of `rbd` that apply to a pool, wherever the operator has set them.
#[derive(Deserialize)]
pub(super) struct PoolSettings(Vec<Setting>);

#[derive(Deserialize)]
struct Setting {
    name: String,
    value: String,
}

impl PoolSettings {
    fn get(&self, name: &str) -> Option<&str> {
        let setting = self.0.iter().find(|setting| setting.name == name)?;
        Some(setting.value.as_str()).filter(|value| !value.is_empty())
    }

    /// Whether the operator has said which protocol the kernel is to use.
    pub(super) fn chooses_messenger(&self) -> bool {
        self.get("rbd_default_map_options").is_some_and(|options| options.contains("ms_mode"))
    }

    /// The pool that takes the data of new images, if it is another one, as with erasure coding.
    pub(super) fn data_pool(&self) -> Option<&str> {
        self.get("rbd_default_data_pool")
    }
}

impl CephPool<'_> {
    fn command(&self, program: &str, args: &[&str]) -> Command {
        let user = (!self.user.is_empty()).then(|| format!("--id={}", self.user));
        let conf = (!self.conf.is_empty()).then(|| format!("--conf={}", self.conf));
        Command::new(program).args(user).args(conf).args(TIMEOUT_OPTIONS).args(args)
    }

    pub(super) fn rbd(&self, args: &[&str]) -> Command {
        self.command(RBD, args).timeout(RBD_TIMEOUT)
    }

    pub(super) fn ceph(&self, args: &[&str]) -> Command {
        self.command(CEPH, args).timeout(REQUEST_TIMEOUT)
    }

    pub(super) fn rados(&self, args: &[&str]) -> Command {
        let namespace =
            (!self.namespace.is_empty()).then(|| format!("--namespace={}", self.namespace));
        let command = self.command(RADOS, &[&format!("--pool={}", self.name)]);
        command.args(namespace).args(args).timeout(REQUEST_TIMEOUT)
    }

    pub(super) async fn run_json<T: DeserializeOwned>(
        &self,
        command: Command,
    ) -> Result<T, CommandError> {
        self.run_and_parse(command.arg("--format=json")).await
    }

    async fn run_and_parse<T: DeserializeOwned>(
        &self,
        command: Command,
    ) -> Result<T, CommandError> {
        let command_line = command.line();
        let output = self.runner.run(command).await?;
        serde_json::from_slice(&output.stdout)
            .map_err(|error| CommandError::Lost { command_line, source: error.into() })
    }

    /// Also shows that the pool exists, and that Ceph accepts the client.
    pub(super) async fn read_settings(&self) -> Result<PoolSettings, StorageError> {
        let list = self.rbd(&["config", "pool", "list", "--format=json", "--", self.name]);
        let settings = self.run_and_parse(list).await;
        settings.map_err(|error| self.tool_error("rbd", "open", error))
    }

    pub(super) fn tool_error(
        &self,
        program: &str,
        attempt: &'static str,
        source: CommandError,
    ) -> StorageError {
        tool_error(program, attempt, format!("pool {}", self.name), source)
    }
}

/// Whether the monitors have answered, but an OSD has not.
pub(super) fn has_timed_out_on_osds(error: &CommandError) -> bool {
    exit_code(error) == Some(EXIT_TIMED_OUT) && !stderr_contains(error, "couldn't connect")
}

pub(super) fn tool_error(
    program: &str,
    attempt: &'static str,
    name: String,
    source: CommandError,
) -> StorageError {
    let hint = hint_for(&source);
    StorageError::Tool { program: program.to_owned(), attempt, name, hint, source: source.into() }
}

fn hint_for(error: &CommandError) -> &'static str {
    const NO_ANSWER: &str = ", because Ceph does not answer; see `ceph health detail`";
    let says = |text| stderr_contains(error, text);
    match (error, exit_code(error)) {
        (CommandError::NotFound { .. }, _) => "; install the package ceph-common",
        (CommandError::TimedOut { .. }, _) | (_, Some(EXIT_TIMED_OUT)) => NO_ANSWER,
        (_, Some(EXIT_BUSY)) => ", which is in use; `rbd status` names its clients",
        _ if says("timed out") => NO_ANSWER,
        _ if says("can't open ceph.conf") || says("conf_read_file") => {
            ", because this node has no /etc/ceph/ceph.conf; `ceph config generate-minimal-conf` \
             prints one"
        }
        (_, Some(EXIT_ACCESS_DENIED)) if says("no keyring found") => {
            ", because this node has no key for the client; put the output of `ceph auth get \
             client.ID` into /etc/ceph/ceph.client.ID.keyring"
        }
        (_, Some(EXIT_ACCESS_DENIED)) if says("connect") => {
            ", because Ceph refuses the client's key; compare its keyring in /etc/ceph with `ceph \
             auth get client.ID`"
        }
        (_, Some(EXIT_ACCESS_DENIED)) => {
            ", because the client lacks a right; it needs `mon 'profile rbd'`"
        }
        (_, Some(EXIT_NOT_PERMITTED)) if says("Operation not permitted") => {
            ", because the client lacks a right; it needs `osd 'profile rbd pool=POOL'`"
        }
        _ if says("error opening pool") => {
            ", because the pool does not exist; create it, or name another with `-D rbd:pool=`"
        }
        _ if says("rbd: namespace") => {
            ", because the namespace does not exist; create it with `rbd namespace create`"
        }
        _ => "",
    }
}
