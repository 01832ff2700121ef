//! The part of `gantry cluster renew-crypto` that replaces the keys of the gateways (C27, P65).

use std::path::PathBuf;

use gantry_client::Client;
use gantry_model::messages::RunShell;
use gantry_model::query::Resource;
use gantry_model::units::Millis;

use crate::context::Context;
use crate::error::CommandError;
use crate::parse::words::shell_word;
use crate::reached::{NodesArgs, Reached, all_done, why_not};
use crate::records::records;
use crate::tools::GatewayKey;

/// Each command only looks at a directory, or renames a file.
const COMMAND_TIME: Millis = Millis(30_000);

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct KeyArgs {
    /// Give all gateways one new self-signed certificate
    #[arg(long)]
    new_rapi_certificate: bool,
    /// Give all gateways the key and the certificate chain in this PEM file
    #[arg(long, value_name = "FILE", conflicts_with = "new_rapi_certificate")]
    rapi_certificate: Option<PathBuf>,
    /// Give all gateways one new key for confd
    #[arg(long)]
    new_confd_hmac_key: bool,
    /// Directory of the gateways; nodes without it are left out
    #[arg(
        long, value_name = "DIR", value_hint = clap::ValueHint::DirPath,
        env = "GANTRY_GATEWAY_DIRECTORY", default_value = super::DIRECTORY
    )]
    gateway_directory: PathBuf,
}

/// Files for the gateways, and the nodes that get them.
#[derive(Default)]
pub(crate) struct Renewal {
    directory: String,
    files: Vec<(&'static str, Vec<u8>)>,
    nodes: Vec<Reached>,
}

async fn shell(client: &Client, node: &Reached, command: String) -> Result<(), ShellError> {
    match client.run_shell(node.uuid, &RunShell { command, timeout: COMMAND_TIME }).await {
        Ok(ran) if ran.status == 0 => Ok(()),
        Ok(ran) => Err(ShellError::Failed(ran.output.trim().to_owned())),
        Err(error) => Err(ShellError::NotRun(why_not(&error))),
    }
}

enum ShellError {
    Failed(String),
    NotRun(String),
}

impl KeyArgs {
    pub(crate) fn is_empty(&self) -> bool {
        !self.new_rapi_certificate && self.rapi_certificate.is_none() && !self.new_confd_hmac_key
    }

    /// Changes nothing. It fails if a node does not answer, whose gateway would keep the old keys.
    pub(crate) async fn prepare(self, ctx: &mut Context<'_>) -> Result<Renewal, CommandError> {
        if self.is_empty() {
            return Ok(Renewal::default());
        }
        let client = ctx.client().await?;
        let mut certificate = self.rapi_certificate.map(GatewayKey::Certificate);
        if self.new_rapi_certificate {
            let nodes = client.query(Resource::Node, &["name"], &[]).await?;
            let names = records(&nodes).map(|node| node.text("name")).collect();
            let cluster = Box::new(client.cluster().await?.cluster);
            certificate = Some(GatewayKey::NewCertificate(cluster, names));
        }
        let wanted = [
            ("rapi.pem", certificate),
            ("hmac.key", self.new_confd_hmac_key.then_some(GatewayKey::Confd)),
        ];
        let directory =
            std::path::absolute(&self.gateway_directory).unwrap_or(self.gateway_directory);
        let mut renewal =
            Renewal { directory: directory.display().to_string(), ..Renewal::default() };
        for (name, key) in wanted.into_iter().filter_map(|(name, key)| Some((name, key?))) {
            renewal.files.push((name, ctx.machine.gateway_key(key)?));
        }
        for node in (NodesArgs { nodes: Vec::new(), node_group: None }).find(ctx).await? {
            match shell(&client, &node, format!("test -d {}", shell_word(&renewal.directory))).await
            {
                Ok(()) => renewal.nodes.push(node),
                Err(ShellError::Failed(_)) => {}
                Err(ShellError::NotRun(why)) => {
                    let text = format!("nothing was changed, because of node {}: {why}", node.name);
                    return Err(CommandError::failure(text).hint("if it is off, mark it offline"));
                }
            }
        }
        if renewal.nodes.is_empty() {
            let text = format!("no node has the gateway's directory {}", renewal.directory);
            let hint = "start a gateway first, or use --gateway-directory";
            return Err(CommandError::argument(text).hint(hint));
        }
        Ok(renewal)
    }
}

impl Renewal {
    /// The gateway must be able to read the file from the moment that it has its name.
    async fn install(&self, client: &Client, node: &Reached) -> Result<(), String> {
        let directory = shell_word(&self.directory);
        for (name, content) in &self.files {
            let path = format!("{}/{name}.new", self.directory);
            client.put_file(node.uuid, &path, content, 0o600).await.map_err(|it| why_not(&it))?;
            let command = format!(
                "cd {directory} && chown -h --reference=. {name}.new && \
                 mv -fT {name}.new {name} && sync ."
            );
            let moved = shell(client, node, command).await;
            moved.map_err(|(ShellError::Failed(why) | ShellError::NotRun(why))| why)?;
        }
        Ok(())
    }

    pub(crate) async fn carry_out(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        if self.files.is_empty() {
            return Ok(());
        }
        let (client, mut failed, mut done) = (ctx.client().await?, Vec::new(), Vec::new());
        let names = Vec::from_iter(self.files.iter().map(|(name, _)| *name));
        for node in &self.nodes {
            match self.install(&client, node).await {
                Ok(()) => {
                    ctx.say(&format!("Replaced {} on {}.", names.join(" and "), node.name))?;
                    done.push(&node.name);
                }
                Err(why) => {
                    ctx.warn(&format!("{}: {why}", node.name))?;
                    failed.push(&node.name);
                }
            }
        }
        ctx.set_document(serde_json::json!({ "files": names, "replaced": done, "failed": failed }));
        all_done(&failed, "run the command again; the old keys may still be in use on")
    }
}
