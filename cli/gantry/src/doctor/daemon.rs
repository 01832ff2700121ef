//! Checks of the node's identity, certificates and daemon, and of its cluster.

use std::io::ErrorKind;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gantry_client::views::NodeView;
use gantry_client::{Client, LocalTransport};
use gantry_daemon::StateDirError;
use gantry_framework::machine::Finding;
use gantry_link::local::{LocalClient, LocalDialError};
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::messages::{ClusterInfo, LocalGuest, QueryCluster, cluster_path};
use gantry_model::query::{InstanceStatus, Resource};
use gantry_model::units::Timestamp;
use gantry_wire::{BootId, ErrorChain, Role};
use uuid::Uuid;

use super::{Host, display_path, failed, ok, warning};

/// Timeout for connecting to the daemon. If it takes longer, the daemon or the machine is stuck.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for the master's reply. A shorter one would blame a master that is only busy; a longer
/// one would delay troubleshooting.
const MASTER_TIMEOUT: Duration = Duration::from_secs(3);

const DAY_S: u64 = 24 * 3600;

/// A certificate with less remaining validity, in seconds, counts as expiring soon. Certificates
/// are renewed automatically long before this, so less time means that renewal has failed.
const EXPIRES_SOON_S: u64 = 30 * DAY_S;

/// Advice for a machine that is not a node yet.
const BECOME_NODE_ADVICE: &str =
    "`gantry cluster init NAME` creates a cluster, `gantry join TOKEN` joins one";

/// Advice for a node that needs new keys. It must keep its state directory, which lists its guests.
const REJOIN_ADVICE: &str = "join again: `gantry node add --readd NAME` on another node prints a \
                      token for `gantry join` here";

/// Checks that the state directory belongs to a node.
pub(super) fn check_identity(host: &Host) -> Finding {
    const CHECK: &str = "node";
    match host.state_dir.load_node() {
        Ok(Some(node)) => ok(CHECK, format!("{} of cluster {}", node.name, node.cluster_name)),
        Ok(None) => warning(CHECK, "this machine is not in a cluster", BECOME_NODE_ADVICE),
        Err(StateDirError::File { source, .. }) if source.kind() == ErrorKind::PermissionDenied => {
            warning(CHECK, "this user may not read the state directory", "run this as root")
        }
        Err(error) => {
            let advice =
                format!("restore it from a backup; or delete this file only, and {REJOIN_ADVICE}");
            failed(CHECK, ErrorChain(&error).to_string(), advice)
        }
    }
}

/// Checks that the node's certificates exist and do not expire soon.
pub(super) fn check_certificates(host: &Host) -> Finding {
    const CHECK: &str = "certificates";
    let Some(node) = &host.node else { return ok(CHECK, "none needed yet") };
    let node_role = if node.holds_log { Role::Candidate } else { Role::Node };
    let renew = "start the daemon, which renews them, or run `gantry cluster renew-crypto \
                 --new-node-certificates`; if one has expired, check the clocks of this node and \
                 the master, and let the node join again with `gantry node add --readd`";
    let dir = match host.state_dir.identity() {
        Ok(dir) => dir,
        Err(error) => {
            return failed(CHECK, ErrorChain(&error).to_string(), "`chmod 700` the directory");
        }
    };
    let mut soonest: Option<(Role, u64)> = None;
    for role in [node_role, Role::Admin, Role::Reader] {
        match dir.load_credentials(role) {
            Ok(Some(credentials)) => {
                let until = credentials.lifetime().not_after_unix_s;
                if soonest.is_none_or(|(_, earlier)| until < earlier) {
                    soonest = Some((role, until));
                }
            }
            Ok(None) if role == node_role => {
                return failed(CHECK, "the node has none", REJOIN_ADVICE);
            }
            Ok(None) => {}
            Err(error) => return failed(CHECK, ErrorChain(&error).to_string(), REJOIN_ADVICE),
        }
    }
    match soonest {
        Some((role, until)) => evaluate_expiry(role, until, (host.clock)().as_secs(), renew),
        None => failed(CHECK, "there are none", renew),
    }
}

fn evaluate_expiry(role: Role, until_unix_s: u64, now_unix_s: u64, renew: &str) -> Finding {
    const CHECK: &str = "certificates";
    let Some(left) = until_unix_s.checked_sub(now_unix_s) else {
        return failed(CHECK, format!("the {role} certificate has expired"), renew);
    };
    let text = format!("valid for {} days; the {role} certificate expires first", left / DAY_S);
    if left < EXPIRES_SOON_S { warning(CHECK, text, renew) } else { ok(CHECK, text) }
}

/// The result of connecting to the local daemon as this user.
pub(super) struct DaemonProbe {
    path: PathBuf,
    connection: Result<Connection, LocalDialError>,
}

/// An open connection to the daemon.
struct Connection {
    pid: Option<u32>,
    client: Client,
}

impl DaemonProbe {
    pub(super) async fn connect(host: &Host) -> Self {
        let path = host.state_dir.socket();
        let hello = LocalClient::connect(&path, BootId(Uuid::new_v4()), CONNECT_TIMEOUT).await;
        let connection = hello.map(|socket| {
            let pid = socket.daemon_pid();
            Connection {
                pid,
                client: Client::with_transport(Arc::new(LocalTransport::new(socket))),
            }
        });
        Self { path, connection }
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.connection.as_ref().ok()?.pid
    }

    pub(super) fn client(&self) -> Option<&Client> {
        Some(&self.connection.as_ref().ok()?.client)
    }

    /// Checks that the daemon is running and accepts this user.
    pub(super) fn check(&self, host: &Host) -> Finding {
        const CHECK: &str = "daemon";
        let start = format!(
            "`systemctl start gantry`, or `gantry daemon --state-dir {}`",
            display_path(host.state_dir.path())
        );
        match &self.connection {
            Ok(_) => ok(CHECK, format!("answers on {}", display_path(&self.path))),
            Err(LocalDialError::Absent { .. }) if host.node.is_none() => {
                warning(CHECK, "not running", BECOME_NODE_ADVICE)
            }
            Err(LocalDialError::Absent { .. }) => failed(
                CHECK,
                "not running",
                format!("{start}; if it exits again, it prints the reason"),
            ),
            Err(error @ LocalDialError::Refused { .. }) => warning(
                CHECK,
                error.to_string(),
                "`gpasswd -a USER gantry-admin` gives a user full access",
            ),
            Err(error) => failed(
                CHECK,
                ErrorChain(error).to_string(),
                "see its log; `systemctl restart gantry` restarts it, and guests keep running",
            ),
        }
    }
}

/// Checks that the cluster has a reachable master, and returns the cluster info if so.
pub(super) async fn check_master(daemon: Option<&Client>) -> (Finding, Option<ClusterInfo>) {
    const CHECK: &str = "master";
    let Some(client) = daemon else {
        return (ok(CHECK, "skipped: no daemon answers here"), None);
    };
    let finding = match client
        .ask(&cluster_path(), &QueryCluster { at: None }, MASTER_TIMEOUT)
        .await
    {
        Ok(Ok(info)) => {
            return (ok(CHECK, info.master.name.to_string()), Some(info));
        }
        Ok(Err(fault)) => failed(CHECK, fault.one_line(), "see the log of the daemon"),
        Err(error) => {
            let reason = error.no_master_reason().map(str::to_owned);
            let reason = reason.unwrap_or_else(|| ErrorChain(&error).to_string());
            failed(
                CHECK,
                format!("not reachable: {reason}"),
                "start the missing nodes; if they are lost for good, `gantry state recover` lets \
                 one remaining node continue alone. Guests keep running",
            )
        }
    };
    (finding, None)
}

/// The nodes that are not marked offline. Empty if the query fails, which other checks report.
pub(super) async fn query_online_nodes(daemon: Option<&Client>) -> Vec<(String, NodeUuid)> {
    let Some(client) = daemon else { return Vec::new() };
    let Ok(nodes) = client.list::<NodeView>(&[]).await else { return Vec::new() };
    let online = nodes.into_iter().filter(|node| !node.offline);
    online.map(|node| (node.name.to_string(), node.uuid)).collect()
}

/// Checks that the other Raft members answer the master, and that there are enough voters.
pub(super) fn check_raft_members(cluster: &ClusterInfo, n_online: usize) -> Finding {
    const CHECK: &str = "other nodes";
    match cluster.raft_members.silent.as_slice() {
        [] if cluster.raft_members.voters.len() == 1 && n_online >= 3 => warning(
            CHECK,
            format!("only one of {n_online} nodes votes: no other node can replace the master"),
            "`gnt-node modify --master-candidate yes NODE`, until there are three candidates",
        ),
        [] => ok(CHECK, "all nodes that hold the log respond"),
        silent => warning(
            CHECK,
            format!("no answer from {}", silent.join(", ")),
            "start the daemon there; if the machine is dead, `gnt-node modify --offline yes NODE`",
        ),
    }
}

/// Checks that all guests on this node are in the configuration. A guest that was removed while the
/// node was down, or created in a lost part of the log, still uses memory and disks.
pub(super) async fn check_guests(daemon: Option<&Client>) -> Finding {
    const CHECK: &str = "guests";
    let Some(client) = daemon else { return ok(CHECK, "skipped: no daemon answers here") };
    let known = client.list_column::<InstanceUuid>(Resource::Instance, "uuid", &[]).await;
    let (Ok(local), Ok(known)) = (client.list_local_guests(false).await, known) else {
        return warning(CHECK, "could not be compared with the configuration", "run this as root");
    };
    let is_known = |guest: &LocalGuest| known.contains(&guest.instance);
    let running = local.guests.iter().filter(|guest| guest.state.is_some());
    let label = |guest: &LocalGuest| format!("{} ({})", guest.name, guest.instance);
    let unknown: Vec<String> = running.filter(|guest| !is_known(guest)).map(label).collect();
    match unknown.as_slice() {
        [] => ok(CHECK, "all guests running here are in the configuration"),
        names => warning(
            CHECK,
            format!("running here, but not in the configuration: {}", names.join(", ")),
            "stop unwanted guests with `gantry local stop --force UUID`",
        ),
    }
}

/// Checks that all instances are in the requested state.
pub(super) async fn check_instances(client: &Client) -> Finding {
    const CHECK: &str = "instances";
    let answer = client.list_column(Resource::Instance, "status", &[]).await;
    let statuses: Vec<Option<InstanceStatus>> = match answer {
        Ok(statuses) => statuses,
        Err(error) => return warning(CHECK, ErrorChain(&error).to_string(), "try again"),
    };
    match statuses.iter().filter(|status| status.is_none_or(InstanceStatus::is_error)).count() {
        0 => ok(CHECK, "none is in an error state"),
        n_wrong => warning(
            CHECK,
            format!("{n_wrong} of {} in an error state", statuses.len()),
            "see `gnt-instance list`; `gnt-instance info NAME` shows what happened",
        ),
    }
}

/// Checks that the master candidates have the cluster key, which they need to issue certificates.
pub(super) fn check_cluster_key(cluster: &ClusterInfo) -> Finding {
    const CHECK: &str = "cluster key";
    match cluster.raft_members.keyless.as_slice() {
        [] => ok(CHECK, "the master candidates have it"),
        keyless => failed(
            CHECK,
            format!("missing or outdated on {}: no node can join there", keyless.join(", ")),
            "copy cluster.key from another candidate, or from the same backup as the log",
        ),
    }
}

/// Checks that the watcher is not paused.
pub(super) fn check_watcher(host: &Host, cluster: &ClusterInfo) -> Finding {
    const CHECK: &str = "watcher";
    let now = Timestamp((host.clock)().as_secs().saturating_mul(1_000_000));
    let pause = cluster.cluster.settings.watcher_pause;
    match pause.and_then(|pause| pause.in_force_until(now)) {
        None => ok(CHECK, "restarts failed instances"),
        Some(_) => warning(
            CHECK,
            "paused by an administrator or by a recovery",
            "`gnt-cluster watcher info` shows when the pause ends, `gnt-cluster watcher continue` \
             ends it now",
        ),
    }
}

/// Checks that the node's address belongs to this machine.
pub(super) async fn check_address(host: &Host) -> Finding {
    const CHECK: &str = "address";
    let Some(node) = &host.node else { return ok(CHECK, "none needed yet") };
    let address = &node.address;
    let addrs: Vec<_> = match tokio::net::lookup_host(address).await {
        Ok(addrs) => addrs.collect(),
        Err(error) => {
            let advice = "put the name into DNS or /etc/hosts";
            return failed(CHECK, format!("{address} cannot be looked up: {error}"), advice);
        }
    };
    match UdpSocket::bind(addrs.as_slice()) {
        Ok(_) => ok(CHECK, format!("{address} belongs to this machine and is free")),
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            ok(CHECK, format!("{address} is in use (expected if the daemon is running)"))
        }
        Err(error) => failed(
            CHECK,
            format!("{address} cannot be bound: {error}"),
            "give this machine the address, or start the daemon with --listen",
        ),
    }
}

#[cfg(test)]
mod tests {
    use gantry_framework::machine::Verdict;

    use super::*;

    #[test]
    fn a_warning_precedes_the_expiry_of_a_certificate() {
        let now = 1_000 * DAY_S;
        for (until, expected) in [
            (now + 200 * DAY_S, Verdict::Ok),
            (now + 10 * DAY_S, Verdict::Warning),
            (now - 1, Verdict::Failed),
        ] {
            assert_eq!(evaluate_expiry(Role::Node, until, now, "renew").verdict, expected);
        }
    }
}
