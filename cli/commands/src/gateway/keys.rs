//! The part of `gantry cluster renew-crypto` that replaces the keys of the gateways.

use std::path::PathBuf;

use gantry_client::{Client, ClientError, View};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::tools::GatewayKey;
use gantry_framework::parse::words::quote_shell_word;
use gantry_framework::target_nodes::{NodesArgs, TargetNode, fail_if_any, failure_reason};
use gantry_model::messages::RunShell;
use gantry_model::names::NodeName;
use gantry_model::query::Resource;
use gantry_model::rpc::calls::ProgramResult;
use gantry_model::units::Millis;
use serde::Deserialize;
use serde_json::{Value, json};

/// The timeout of a command on a node. It is short, because each command only checks a directory or
/// renames a file, and the user waits this long for a node that is down.
const COMMAND_TIMEOUT: Millis = Millis(15_000);

const MOVE_SCRIPT: &str = r#"set -e; for file in "$from"/*; do
  chown --reference="$to" "$file"; mv -fT "$file" "$to/${file##*/}"
done; sync "$to""#;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct KeyArgs {
    /// Give the gateways one new self-signed certificate
    #[arg(long)]
    new_rapi_certificate: bool,
    /// Give the gateways the key and the certificate chain in this PEM file
    #[arg(long, value_name = "FILE", conflicts_with = "new_rapi_certificate")]
    rapi_certificate: Option<PathBuf>,
    /// Give the gateways one new key for confd
    #[arg(long)]
    new_confd_hmac_key: bool,
    /// Give them to this node too, although it is no master candidate; can be repeated
    #[arg(long, value_name = "NODE")]
    gateway_node: Vec<NodeName>,
    /// Directory of the gateways; nodes without it are left out
    #[arg(
        long, value_name = "DIR", value_hint = clap::ValueHint::DirPath,
        env = "GANTRY_GATEWAY_DIRECTORY", default_value = crate::installation::gateway::DIRECTORY
    )]
    gateway_directory: PathBuf,
}

/// The new key files, and the nodes that will receive them.
#[derive(Default)]
pub(crate) struct Renewal {
    directory: String,
    files: Vec<(&'static str, Vec<u8>)>,
    nodes: Vec<TargetNode>,
    /// The master candidates at the time when the nodes were selected.
    candidates: Vec<NodeName>,
    left_out: Vec<String>,
}

/// Why a command or a file transfer failed on a node.
#[derive(Debug, thiserror::Error)]
enum NodeError {
    #[error("it does not answer")]
    Timeout,
    #[error("{}", failure_reason(.0))]
    Request(Box<ClientError>),
    /// The command exited with a non-zero status.
    #[error("{output}")]
    Command { output: String },
}

impl From<ClientError> for NodeError {
    fn from(error: ClientError) -> Self {
        Self::Request(Box::new(error))
    }
}

#[derive(Deserialize)]
struct NodeRole {
    name: NodeName,
    master_candidate: bool,
}

impl View for NodeRole {
    const RESOURCE: Resource = Resource::Node;
}

async fn query_candidates(client: &Client) -> Result<Vec<NodeName>, CommandError> {
    let nodes: Vec<NodeRole> = client.list(&[]).await?;
    Ok(nodes.into_iter().filter(|node| node.master_candidate).map(|node| node.name).collect())
}

async fn run_shell(
    client: &Client,
    node: &TargetNode,
    command: String,
) -> Result<ProgramResult, NodeError> {
    let request = RunShell { command, timeout: COMMAND_TIMEOUT };
    let result =
        tokio::time::timeout(COMMAND_TIMEOUT.into(), client.run_shell(node.uuid, &request)).await;
    result.map_err(|_| NodeError::Timeout)?.map_err(NodeError::from)
}

fn output_if_success(ProgramResult { status, output }: ProgramResult) -> Result<String, NodeError> {
    let output = output.trim().to_owned();
    if status == 0 { Ok(output) } else { Err(NodeError::Command { output }) }
}

impl KeyArgs {
    pub(crate) fn is_empty(&self) -> bool {
        !self.new_rapi_certificate && self.rapi_certificate.is_none() && !self.new_confd_hmac_key
    }

    /// Selects the master candidates and `--gateway-node` nodes that have the gateway directory.
    /// The directory alone does not qualify a node, because the keys let it pose as any gateway.
    async fn select_nodes(
        &self,
        ctx: &mut Context<'_>,
        directory: &str,
        candidates: &[NodeName],
    ) -> Result<Vec<TargetNode>, CommandError> {
        let client = ctx.client().await?;
        let mut nodes = candidates.to_vec();
        nodes.extend_from_slice(&self.gateway_node);
        let mut selected = Vec::new();
        for node in (NodesArgs { nodes, node_group: None }).resolve(ctx).await? {
            let result =
                run_shell(&client, &node, format!("test -d {}", quote_shell_word(directory))).await;
            let result = result.map_err(|error| {
                let text = format!("nothing was changed, because of node {}: {error}", node.name);
                CommandError::failure(text).hint("try again, or if it is off, mark it offline")
            })?;
            if result.status == 0 {
                selected.push(node);
            }
        }
        if selected.is_empty() {
            let text = format!("no master candidate has the gateway's directory {directory}");
            let hint = "create it, or use --gateway-directory or --gateway-node";
            return Err(CommandError::argument(text).hint(hint));
        }
        Ok(selected)
    }

    /// Selects the nodes and creates the keys, without changing anything. Fails if a node does not
    /// answer, because its gateway would keep the old keys.
    pub(crate) async fn prepare(self, ctx: &mut Context<'_>) -> Result<Renewal, CommandError> {
        if self.is_empty() {
            return Ok(Renewal::default());
        }
        // Any node could answer at that endpoint and claim to be a master candidate.
        if ctx.globals.endpoint.is_some() {
            let text = "renew the keys of the gateways on a master candidate, without --endpoint";
            return Err(CommandError::argument(text));
        }
        let directory = std::path::absolute(&self.gateway_directory)
            .map_err(|error| CommandError::argument(format!("--gateway-directory: {error}")))?;
        // Remove any trailing slash.
        let directory = PathBuf::from_iter(directory.components()).display().to_string();
        let candidates = query_candidates(&ctx.client().await?).await?;
        let nodes = self.select_nodes(ctx, &directory, &candidates).await?;
        let mut certificate = self.rapi_certificate.map(GatewayKey::Certificate);
        if self.new_rapi_certificate {
            let cluster = Box::new(ctx.client().await?.query_cluster().await?.cluster);
            let names = nodes.iter().map(|node| node.name.to_string()).collect();
            certificate = Some(GatewayKey::NewCertificate(cluster, names));
        }
        let confd_key = self.new_confd_hmac_key.then_some(GatewayKey::Confd);
        let mut files = Vec::new();
        for (name, key) in [("rapi.pem", certificate), ("hmac.key", confd_key)] {
            if let Some(key) = key {
                files.push((name, ctx.machine.make_gateway_key(key)?));
            }
        }
        let client = ctx.client().await?;
        let mut left_out: Vec<String> = client.list_column(Resource::Node, "name", &[]).await?;
        left_out.retain(|name| nodes.iter().all(|node| node.name.as_str() != name));
        Ok(Renewal { directory, files, nodes, candidates, left_out })
    }
}

impl Renewal {
    /// Installs the files on `node`. They are written and chowned in a staging directory, because
    /// the gateway's account could plant symlinks in its own directory.
    async fn install(&self, client: &Client, node: &TargetNode) -> Result<(), NodeError> {
        let directory = quote_shell_word(&self.directory);
        let stage = output_if_success(
            run_shell(client, node, format!("mktemp -d {directory}.XXXXXX")).await?,
        )?;
        let mut outcome = Ok(());
        let quoted = quote_shell_word(&stage);
        for (name, content) in &self.files {
            let put = client.put_file(node.uuid, &format!("{stage}/{name}"), content, 0o600).await;
            outcome = outcome.and(put.map_err(NodeError::from));
        }
        let script = if outcome.is_ok() { MOVE_SCRIPT } else { "" };
        let command =
            format!("from={quoted} to={directory}; trap 'rm -r \"$from\"' EXIT; {script}");
        outcome.and(run_shell(client, node, command).await.and_then(output_if_success).map(drop))
    }

    pub(crate) async fn apply(mut self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        if self.files.is_empty() {
            return Ok(());
        }
        let client = ctx.client().await?;
        let mut failed = Vec::new();
        let mut done = Vec::new();
        let names = Vec::from_iter(self.files.iter().map(|(name, _)| *name));
        for node in &self.nodes {
            // The prompt and the preceding job may have taken a long time, so check again.
            if self.candidates.contains(&node.name)
                && !query_candidates(&client).await?.contains(&node.name)
            {
                ctx.warn(&format!(
                    "{} is left out: it is no longer a master candidate",
                    node.name
                ))?;
                self.left_out.push(node.name.to_string());
                continue;
            }
            match self.install(&client, node).await {
                Ok(()) => {
                    ctx.print_line(&format!("Replaced {} on {}.", names.join(" and "), node.name))?;
                    done.push(&node.name);
                }
                Err(error) => {
                    ctx.warn(&format!("{}: {error}", node.name))?;
                    failed.push(&node.name);
                }
            }
        }
        // Extend the JSON output of the preceding job, if there was one.
        let mut document = ctx.take_document().filter(Value::is_object).unwrap_or_default();
        let left_out = &self.left_out;
        document["gateways"] =
            json!({ "files": names, "replaced": done, "failed": failed, "left_out": left_out });
        ctx.set_document(document);
        fail_if_any(&failed, "run the command again; the old keys may still be in use on")
    }
}
