//! Sends requests to the nodes, through the ssh setup that Ganeti has made.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use gantry_host::{Command, CommandError, CommandRunner, RealRunner};
use gantry_model::names::NodeName;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::net::TcpStream;

use crate::config::format::{Config, Node, to_text};
use crate::error::{AdoptError, failed_to};
use crate::ganeti::DATA_DIR;
use crate::node::{self, Envelope, Request};

/// Enough to inspect a node with hundreds of disks. A higher value only delays the error.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Allows for four lost packets. With less, a node on a congested network would count as lost.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// The port of Ganeti's node daemon, which every node lets the others reach.
const NODED_PORT: u16 = 1811;

/// More would need as many ssh processes; fewer would keep a large cluster without a manager.
const PARALLEL_MAX: usize = 32;

/// The nodes of a Ganeti cluster, as seen from one of them.
pub(crate) struct Nodes<'a> {
    pub(crate) config: &'a Config,
    pub(crate) local: &'a Node,
}

impl<'a> Nodes<'a> {
    pub(crate) fn new(config: &'a Config) -> Result<Self, AdoptError> {
        let host = nix::unistd::gethostname().map_err(failed_to("read the host name"))?;
        let host = host.to_string_lossy();
        let is_local = |node: &&Node| {
            node.name.as_str().split('.').next() == host.split('.').next()
                && UdpSocket::bind((node.primary_ip, 0)).is_ok()
        };
        match config.nodes.values().find(is_local) {
            Some(local) => Ok(Self { config, local }),
            None => Err(AdoptError(format!(
                "no node in config.data has the name and address of {host}"
            ))),
        }
    }

    /// The nodes that are online for Ganeti, by name.
    pub(crate) fn online(&self) -> Vec<&'a Node> {
        let mut nodes: Vec<&Node> =
            self.config.nodes.values().filter(|node| !node.offline).collect();
        nodes.sort_by_key(|node| &node.name);
        nodes
    }

    pub(crate) fn named(&self, names: &[NodeName]) -> Vec<&'a Node> {
        self.config.nodes.values().filter(|node| names.contains(&node.name)).collect()
    }

    pub(crate) fn without_local(&self, nodes: &[&'a Node]) -> Vec<&'a Node> {
        nodes.iter().copied().filter(|node| node.uuid != self.local.uuid).collect()
    }

    /// Like [`Self::try_ask`], with the node's name in the error.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        node: &Node,
        request: Request,
    ) -> Result<T, AdoptError> {
        self.try_ask(node, request)
            .await
            .map_err(|error| AdoptError(format!("node {}: {error}", node.name)))
    }

    /// Asks several nodes at once, and returns their answers in order.
    pub(crate) async fn ask_each<T: DeserializeOwned>(
        &self,
        nodes: &[&Node],
        request: impl Fn(&Node) -> Request,
    ) -> Vec<Result<T, AdoptError>> {
        let answers: Vec<_> = nodes.iter().map(|node| self.try_ask(node, request(node))).collect();
        futures_util::stream::iter(answers).buffered(PARALLEL_MAX).collect().await
    }

    /// Like [`Self::ask_each`], but fails with the errors of all nodes unless all succeed.
    pub(crate) async fn ask_all<T: DeserializeOwned>(
        &self,
        nodes: &[&Node],
        request: impl Fn(&Node) -> Request,
    ) -> Result<Vec<T>, AdoptError> {
        let mut answers = Vec::new();
        let mut errors = Vec::new();
        for (node, answer) in nodes.iter().zip(self.ask_each(nodes, request).await) {
            match answer {
                Ok(answer) => answers.push(answer),
                Err(error) => errors.push(format!("node {}: {error}", node.name)),
            }
        }
        if errors.is_empty() { Ok(answers) } else { Err(AdoptError(errors.join("; "))) }
    }

    /// Whether the machine is up. Its firewall may drop ssh, so a second port is tried.
    pub(crate) async fn is_reachable(&self, node: &Node) -> bool {
        let probes = [self.ssh_port(node), NODED_PORT]
            .map(|port| answers_tcp(SocketAddr::new(node.primary_ip, port)));
        FuturesUnordered::from_iter(probes).any(async |answers| answers).await
    }

    fn ssh_port(&self, node: &Node) -> u16 {
        let group = self.config.nodegroups.get(&node.group).map(|group| &group.ndparams);
        let levels = [Some(&node.ndparams), group, Some(&self.config.cluster.ndparams)];
        let port = levels.into_iter().flatten().find_map(|level| level.get("ssh_port"));
        port.and_then(|port| to_text(port).parse().ok()).unwrap_or(22)
    }

    async fn try_ask<T: DeserializeOwned>(
        &self,
        node: &Node,
        request: Request,
    ) -> Result<T, AdoptError> {
        let envelope = Envelope::new(self.config.cluster.uuid, request);
        let answer = if node.uuid == self.local.uuid {
            Box::pin(node::answer(envelope)).await?
        } else {
            self.run_ssh(node, &envelope).await?
        };
        serde_json::from_value(answer).map_err(failed_to("read its answer"))
    }

    async fn run_ssh(&self, node: &Node, envelope: &Envelope) -> Result<Value, AdoptError> {
        let cluster = &self.config.cluster;
        // All nodes of a Ganeti cluster have one host key, which is known by the cluster's name.
        let command = Command::new("/usr/bin/ssh")
            .args(["-oBatchMode=yes", "-oServerAliveInterval=20"])
            .arg(format!("-oConnectTimeout={}", CONNECT_TIMEOUT.as_secs()))
            .args([
                "-oStrictHostKeyChecking=yes",
                "-oCheckHostIP=no",
                "-oUserKnownHostsFile=/dev/null",
            ])
            .arg(format!("-oGlobalKnownHostsFile={DATA_DIR}/known_hosts"))
            .arg(format!("-oHostKeyAlias={}", cluster.cluster_name))
            .arg(format!("-p{}", self.ssh_port(node)))
            .args([&format!("root@{}", node.name), "gantry adopt serve"])
            .inherit_env(&["SSH_AUTH_SOCK"])
            .input(serde_json::to_vec(envelope).map_err(failed_to("encode a request"))?)
            .die_with_parent(true)
            .timeout(TIMEOUT);
        let output = RealRunner.run(command).await.map_err(|error| match error {
            CommandError::Failed { stderr_tail, .. } => AdoptError(format!(
                "cannot run `gantry` there through root's ssh: {}",
                stderr_tail.trim()
            )),
            other => failed_to("run ssh")(other),
        })?;
        // A login script may have printed something first.
        serde_json::from_str(output.text().lines().last().unwrap_or_default())
            .map_err(failed_to("read its answer"))?
    }
}

/// A refused connection is an answer too.
async fn answers_tcp(address: SocketAddr) -> bool {
    match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}
