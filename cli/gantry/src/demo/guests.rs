//! Demo steps that create and remove guests, and show that a guest survives its node's daemon.

use std::time::Duration;

use gantry_client::views::InstanceStatusView;
use gantry_client::{Client, ClientConfig};
use gantry_daemon::DaemonError;
use gantry_model::messages::ReadConsole;
use gantry_model::params::HypervisorKind;
use gantry_model::query::InstanceStatus;
use gantry_model::rpc::calls::instance_path;
use gantry_model::units::Millis;
use tokio::time::Instant;

use super::Printer;
use super::cluster::DemoCluster;

/// How long a guest may take to boot: usually half a second, more on a busy machine.
const BOOT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the status of an instance may take to change after its daemon stops or restarts.
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout of one console read.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The line that the test guest prints after booting.
const BOOT_MESSAGE: &str = "GANTRY-GUEST UP";

pub(super) struct Guests {
    hypervisor: HypervisorKind,
}

impl Guests {
    pub(super) fn new(hypervisor: HypervisorKind) -> Self {
        Self { hypervisor }
    }

    fn uses_kvm(&self) -> bool {
        self.hypervisor == HypervisorKind::Kvm
    }

    pub(super) async fn create(
        &mut self,
        cluster: &DemoCluster,
        print: Printer<'_>,
    ) -> Result<(), DaemonError> {
        cluster.print_heading("Two instances, started", print);
        let image = format!("os-image={}", cluster.write_guest_image()?.display());
        for (name, node) in [("web1.demo", "node2.demo"), ("web2.demo", "node3.demo")] {
            let mut command = vec!["instance", "add", "-n", node, "--no-nics"];
            command.extend(["-B", "maxmem=32,minmem=32"]);
            if self.uses_kvm() {
                command.extend(["-t", "file", "-s", "2M", "-O", &image]);
            } else {
                command.extend(["-t", "fake", "-s", "2M", "-o", "noop"]);
            }
            command.push(name);
            cluster.run_on_node(1, &command, print).await?;
        }
        if !self.uses_kvm() {
            return Ok(());
        }
        for name in ["web1.demo", "web2.demo"] {
            // Sent to node1, which does not run the guest: any node accepts any request.
            let line = wait_for_console_line(cluster, name, BOOT_MESSAGE, 0).await?;
            print(&format!("{name} says on its serial console: {}", line.text));
        }
        Ok(())
    }

    pub(super) async fn remove_one(
        &mut self,
        cluster: &DemoCluster,
        print: Printer<'_>,
    ) -> Result<(), DaemonError> {
        cluster.print_heading("One instance is stopped and removed", print);
        cluster.run_on_node(3, &["instance", "shutdown", "web2.demo"], print).await?;
        cluster.run_on_node(3, &["instance", "remove", "-f", "web2.demo"], print).await?;
        cluster.run_on_node(3, &["instance", "list"], print).await
    }

    pub(super) async fn survive_daemon_crash(
        &mut self,
        cluster: &mut DemoCluster,
        print: Printer<'_>,
    ) -> Result<(), DaemonError> {
        cluster.print_heading("The daemon of node2 is killed; its guest does not notice", print);
        let before = query_status(cluster, "web1.demo").await?;
        cluster.kill_daemon(2, print).await?;
        wait_for_status(cluster, "web1.demo", Some(InstanceStatus::NodeDown)).await?;
        cluster.run_on_node(1, &["instance", "list"], print).await?;
        cluster.start_daemon(2, print).await?;
        wait_for_status(cluster, "web1.demo", before).await?;
        cluster.run_on_node(1, &["instance", "list"], print).await?;
        if self.uses_kvm() {
            // Each daemon starts a new console buffer, so the first boot is no longer in it.
            let line = wait_for_console_line(cluster, "web1.demo", "TICK ", 0).await?;
            print(&format!("web1.demo says: {}", line.text));
            let booted_again = line.seen.contains(BOOT_MESSAGE);
            if booted_again {
                return Err(DaemonError::Input("web1.demo was booted again".into()));
            }
            print("It was adopted, not booted again: no second boot on its console.");
        }
        Ok(())
    }
}

/// A matching console line, and all the output that was read to find it.
struct ConsoleMatch {
    text: String,
    seen: String,
}

async fn connect_client(cluster: &DemoCluster) -> Result<Client, DaemonError> {
    let config = ClientConfig::discover(cluster.state_dir(1), None)
        .await
        .map_err(DaemonError::context("find the daemon of node1"))?;
    Client::connect(config).await.map_err(DaemonError::context("connect to the daemon of node1"))
}

async fn query_status(
    cluster: &DemoCluster,
    name: &str,
) -> Result<Option<InstanceStatus>, DaemonError> {
    let instance = connect_client(cluster).await?.get::<InstanceStatusView>(name).await;
    Ok(instance.map_err(DaemonError::context("ask for the instance"))?.status)
}

async fn wait_for_status(
    cluster: &DemoCluster,
    name: &str,
    expected: Option<InstanceStatus>,
) -> Result<(), DaemonError> {
    let deadline = Instant::now() + STATUS_TIMEOUT;
    loop {
        let current = query_status(cluster, name).await?;
        if current == expected {
            return Ok(());
        }
        if Instant::now() > deadline {
            let current = current.map_or("unknown", InstanceStatus::as_str);
            let expected = expected.map_or("unknown", InstanceStatus::as_str);
            let text = format!("{name} is {current} after {STATUS_TIMEOUT:?}, expected {expected}");
            return Err(DaemonError::Input(text));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Reads the console of a guest until a line contains `pattern`.
async fn wait_for_console_line(
    cluster: &DemoCluster,
    name: &str,
    pattern: &str,
    mut offset: u64,
) -> Result<ConsoleMatch, DaemonError> {
    let client = connect_client(cluster).await?;
    let uuid = client
        .find_instance_uuid(name)
        .await
        .map_err(DaemonError::context("ask for the instance"))?;
    let deadline = Instant::now() + BOOT_TIMEOUT;
    let mut seen = String::new();
    while Instant::now() < deadline {
        let read = ReadConsole { offset, wait: Millis(1_000) };
        let chunk = client
            .ask(&instance_path(uuid), &read, READ_TIMEOUT)
            .await
            .map_err(DaemonError::context("read the console"))?
            .map_err(|fault| DaemonError::Refused { attempted: "read the console", fault })?;
        offset = chunk.offset + chunk.bytes.len() as u64;
        seen.push_str(&String::from_utf8_lossy(&chunk.bytes));
        // The last line may be incomplete.
        let complete = seen.rfind('\n').map_or("", |end| &seen[..end]);
        if let Some(line) = complete.lines().find(|line| line.contains(pattern)) {
            return Ok(ConsoleMatch { text: line.trim().to_owned(), seen });
        }
    }
    let text = format!("{name} did not print {pattern:?} within {BOOT_TIMEOUT:?}, only {seen:?}");
    Err(DaemonError::Input(text))
}
