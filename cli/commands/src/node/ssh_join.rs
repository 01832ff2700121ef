//! Joins a machine through root's ssh, for `gnt-node add`.

use std::io::Write as _;
use std::time::Duration;

use gantry_client::Client;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::{Defaults, NodeOverrides};
use gantry_model::ids::GroupUuid;
use gantry_model::names::NodeName;
use gantry_model::query::Resource;
use serde_json::json;

/// The join is a job that waits for all running ones. A lower value fails on a busy cluster.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3600);

/// A daemon reports within seconds of its start. A higher value only delays the error.
const REPORT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// For this port, root's ssh configuration may name another one.
const DEFAULT_PORT: u16 = 22;

/// Runs on the machine. Its input has the token, which other users could read in an argument.
const JOIN_SCRIPT: &str = include_str!("ssh_join.sh");

pub(super) struct SshLogin {
    pub(super) node: NodeName,
    pub(super) port: u16,
    pub(super) accepts_new_key: bool,
}

/// Returns the `ssh_port` that the node has, or will have in `group` with `overrides`.
pub(super) async fn query_ssh_port(
    ctx: &mut Context<'_>,
    node: &NodeName,
    group: Option<GroupUuid>,
    overrides: &NodeOverrides,
) -> Result<u16, CommandError> {
    let client = ctx.client().await?;
    // The query fails for a new node.
    if overrides.ssh_port.is_none()
        && let Ok(ports) =
            client.list_column(Resource::Node, "ndp/ssh_port", &[node.to_string()]).await
        && let [port] = ports[..]
    {
        return Ok(port);
    }
    let info = client.query_cluster().await?;
    let group = info.groups.iter().find(|known| group.is_none_or(|uuid| uuid == known.uuid));
    Ok(Defaults { cluster: &info.cluster, group }.node_parameters(overrides).ssh_port)
}

impl SshLogin {
    /// Returns once the node's daemon has reported to the master.
    pub(super) async fn join(
        &self,
        ctx: &mut Context<'_>,
        token: &str,
        address: Option<&str>,
        is_readd: bool,
    ) -> Result<(), CommandError> {
        let node = &self.node;
        let mut input = tempfile::NamedTempFile::new()?;
        writeln!(input, "{is_readd}\n{}\n{token}", address.unwrap_or_default())?;
        let errors = tempfile::NamedTempFile::new()?;
        let argv =
            self.command_line(&input.path().to_string_lossy(), &errors.path().to_string_lossy());

        if let Err(error) = ctx.machine.run_program(argv, JOIN_TIMEOUT).await {
            let output = std::fs::read_to_string(errors.path()).unwrap_or_default();
            let reason = if output.is_empty() { &error.message } else { output.trim() };
            let text = format!("cannot join {node} through ssh: {reason}");
            return Err(CommandError::failure(text)
                .hint(format!("`ssh root@{node} gantry --version` must work without a question"))
                .hint("--print-token shows how to join the machine by hand"));
        }
        let client = ctx.client().await?;
        tokio::time::timeout(REPORT_TIMEOUT, wait_for_report(&client, node)).await.map_err(
            |_| {
                CommandError::failure(format!("{node} has joined, but its daemon does not report"))
                    .hint("run `gantry doctor` there")
            },
        )??;
        ctx.set_document(json!({ "node_name": node, "joined": true }));
        ctx.print_line(&format!("Node {node} has joined the cluster."))
    }

    fn command_line(&self, input: &str, errors: &str) -> Vec<String> {
        let ssh = r#"exec <"$0" 2>"$1"; shift; exec ssh -oBatchMode=yes -oConnectTimeout=20 "$@""#;
        let mut argv = Vec::from(["/bin/sh", "-c", ssh, input, errors].map(str::to_owned));
        if self.port != DEFAULT_PORT {
            argv.push(format!("-p{}", self.port));
        }
        if self.accepts_new_key {
            argv.push("-oStrictHostKeyChecking=accept-new".to_owned());
        }
        argv.push(format!("root@{}", self.node));
        argv.push(JOIN_SCRIPT.to_owned());
        argv
    }
}

async fn wait_for_report(client: &Client, node: &NodeName) -> Result<(), CommandError> {
    let names = [node.to_string()];
    loop {
        let boots: Vec<Option<String>> =
            client.list_column(Resource::Node, "bootid", &names).await?;
        if boots.iter().all(Option::is_some) {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
