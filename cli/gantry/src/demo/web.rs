//! The web interface of a demo cluster that keeps running.

use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use gantry_daemon::DaemonError;
use gantry_gateway::{UserChange, change_user};
use gantry_host::{Command, CommandRunner, ProcessIdentity, RealRunner};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::cluster::{DemoCluster, START_TIMEOUT};

pub(super) const USER: &str = "demo";

/// A gateway on the loopback interface, where TLS would only cause a browser warning.
pub(super) struct WebInterface {
    pub(super) process: ProcessIdentity,
    pub(super) address: SocketAddr,
    /// The demo user's password. It is random, because every local user can reach the address.
    pub(super) password: String,
}

impl WebInterface {
    /// Starts the gateway and waits until it accepts connections.
    pub(super) async fn start(cluster: &DemoCluster) -> Result<Self, DaemonError> {
        let directory = cluster.directory().join("gateway");
        let password = gantry_gateway::random_secret();
        let user = UserChange::Set { password: Some(password.clone()), rights: "write".into() };
        change_user(&directory, USER, user).map_err(DaemonError::context("add the web user"))?;

        let address = TcpListener::bind("127.0.0.1:0")
            .and_then(|listener| listener.local_addr())
            .map_err(DaemonError::context("find a free port"))?;
        let command = Command::new(cluster.program())
            .args(["gateway", "run", "--no-tls", "--listen", &address.to_string()])
            .arg("--directory")
            .arg(directory)
            .arg("--state-dir")
            .arg(cluster.state_dir(1));
        let log = cluster.directory().join("gateway.log");
        let process = RealRunner
            .spawn_daemon(command, &log)
            .await
            .map_err(DaemonError::context("start the gateway"))?;

        let deadline = Instant::now() + START_TIMEOUT;
        while TcpStream::connect(address).await.is_err() {
            if !process.is_alive().unwrap_or(true) || Instant::now() > deadline {
                process.kill().map_err(DaemonError::context("stop the gateway"))?;
                let log = std::fs::read_to_string(&log).unwrap_or_default();
                let text = format!("the gateway did not come up; its log:\n{log}");
                return Err(DaemonError::Input(text));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(Self { process, address, password })
    }
}
