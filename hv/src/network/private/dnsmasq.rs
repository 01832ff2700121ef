//! The dnsmasq of a network, which serves DHCP, DNS and router advertisements to the local guests.
//!
//! It has no pool and no lease file: it only hands out what the configuration says.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Permissions;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_host::fs::durable;
use gantry_host::{CommandRunner, ProcessError, ProcessIdentity, read_command_line};
use gantry_model::config::private_network::Vni;
use gantry_model::messages::{NetworkMember, NetworkSpec};
use nix::unistd::{Gid, Group, User};

use super::interfaces::has_ipv6;
use super::tools::DNSMASQ;
use super::topology::Topology;
use crate::blocking::run_path_io;
use crate::error::HvError;

/// How long dnsmasq may take to exit. It only has to close its sockets.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a guest keeps its IPv4 address without a DHCP server.
const LEASE_TIME: &str = "12h";

/// dnsmasq ties an IPv6 lease to the client's DUID, so a newly installed system gets its address
/// only when the installer's lease has ended. A shorter time causes more renewals.
const LEASE_TIME6: &str = "10m";

const CONFIG_FILE: &str = "dnsmasq.conf";
const LEASES_FILE: &str = "dhcp-hosts";
const NAMES_FILE: &str = "hosts";
const PID_FILE: &str = "pid";

/// The user that dnsmasq changes to. Debian's package creates the first of these.
const USERS: [&str; 2] = ["dnsmasq", "nobody"];

/// The server of one network.
pub(super) struct Server {
    dir: PathBuf,
}

impl Server {
    pub(super) fn new(topology: &Topology, vni: Vni) -> Self {
        Self { dir: topology.run_dir().join(vni.bridge_name()) }
    }

    /// Returns the process if it is running.
    pub(super) fn find_process(&self) -> Option<ProcessIdentity> {
        let pid = std::fs::read_to_string(self.dir.join(PID_FILE)).ok()?.trim().parse().ok()?;
        let is_ours = read_command_line(pid).ok()??.contains(&self.config_argument());
        ProcessIdentity::from_pid(pid).ok()?.filter(|_| is_ours)
    }

    fn config_argument(&self) -> String {
        format!("--conf-file={}", self.dir.join(CONFIG_FILE).display())
    }

    /// Starts the server, or gives the running one the current members.
    pub(super) async fn ensure(
        &self,
        runner: &dyn CommandRunner,
        spec: &NetworkSpec,
    ) -> Result<(), HvError> {
        let (user, group) = find_account()?;
        let config = render_config(spec, &self.dir, &user, &group.name);
        let leases = render_leases(spec);
        // A reload reads neither the configuration, nor ends the lease of a NIC that is gone. That
        // lease would keep the address from its next owner.
        let old_config = self.read(CONFIG_FILE).await?;
        let old_leases = self.read(LEASES_FILE).await?;
        let current: BTreeSet<_> = leases.lines().collect();
        if old_config != config || old_leases.lines().any(|line| !current.contains(line)) {
            self.stop().await?;
        }
        let files =
            [(CONFIG_FILE, config), (LEASES_FILE, leases), (NAMES_FILE, render_names(spec))];
        run_path_io("write", self.dir.clone(), move |dir| write_files(dir, group.gid, &files))
            .await?;
        if let Some(process) = self.find_process()
            && process.hang_up().map_err(signal_error)?
        {
            return Ok(());
        }
        DNSMASQ.run(runner, "start DHCP and DNS", &[&self.config_argument()]).await.map(drop)
    }

    async fn read(&self, file: &str) -> Result<String, HvError> {
        let bytes = run_path_io("read", self.dir.join(file), durable::read).await?;
        Ok(String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned())
    }

    async fn stop(&self) -> Result<(), HvError> {
        let Some(process) = self.find_process() else { return Ok(()) };
        process.kill().map_err(signal_error)?;
        if process.wait_gone(STOP_TIMEOUT).await.map_err(signal_error)? {
            return Ok(());
        }
        Err(HvError::PrivateNetwork {
            reason: format!("dnsmasq (process {}) does not exit", process.pid),
        })
    }

    /// Stops the server and deletes its files.
    pub(super) async fn remove(&self) -> Result<(), HvError> {
        self.stop().await?;
        run_path_io("remove", self.dir.clone(), durable::remove_dir).await
    }
}

fn signal_error(error: ProcessError) -> HvError {
    let reason = format!("could not signal dnsmasq: {}", gantry_wire::ErrorChain(&error));
    HvError::PrivateNetwork { reason }
}

fn find_account() -> Result<(String, Group), HvError> {
    let account = USERS.into_iter().find_map(|name| {
        let user = User::from_name(name).ok()??;
        Some((user.name, Group::from_gid(user.gid).ok()??))
    });
    account.ok_or_else(|| HvError::PrivateNetwork {
        reason: format!("dnsmasq needs one of the users {}", USERS.join(" and ")),
    })
}

/// dnsmasq may read the files, but not change them, and other users do not see them.
fn write_files(dir: &Path, group: Gid, files: &[(&str, String)]) -> io::Result<()> {
    std::fs::create_dir_all(dir)?;
    chown(dir, None, Some(group.as_raw()))?;
    std::fs::set_permissions(dir, Permissions::from_mode(0o750))?;
    for (name, text) in files {
        let temporary = dir.join("new");
        std::fs::write(&temporary, text)?;
        std::fs::set_permissions(&temporary, Permissions::from_mode(0o644))?;
        std::fs::rename(temporary, dir.join(name))?;
    }
    Ok(())
}

/// Replies are broadcast, because for a unicast dnsmasq would replace the node's permanent neighbor
/// entry of the guest with one that expires.
fn render_config(spec: &NetworkSpec, dir: &Path, user: &str, group: &str) -> String {
    let NetworkSpec { domain, subnet, subnet6, gateway, options, .. } = spec;
    let bridge = spec.vni.bridge_name();
    let dir = dir.display();
    let mut text = format!(
        "user={user}
group={group}
pid-file={dir}/{PID_FILE}
interface={bridge}
except-interface=lo
bind-interfaces
no-hosts
addn-hosts={dir}/{NAMES_FILE}
domain={domain}
local=/{domain}/
domain-needed
cache-size=1000
leasefile-ro
dhcp-hostsfile={dir}/{LEASES_FILE}
dhcp-authoritative
dhcp-broadcast
dhcp-ignore-names
dhcp-ignore-clid
dhcp-lease-max={n_leases}
no-ping
quiet-dhcp
quiet-dhcp6
quiet-ra
dhcp-range={first},static,{netmask},{LEASE_TIME}
dhcp-option=option:router,{gateway}
",
        n_leases = 2 * subnet.range().size(),
        first = subnet.range().first(),
        netmask = subnet.netmask(),
    );
    let servers = options.name_servers.iter().filter(|server| server.0.is_ipv4());
    text += &format!("dhcp-option=option:dns-server{}\n", list(servers));
    text += &format!("dhcp-option=option:domain-search{}\n", list(&options.search_domains));
    if let Some(mtu) = options.mtu {
        text += &format!("dhcp-option-force=option:mtu,{mtu}\n");
    }
    if has_ipv6() {
        // With the same DUID on all nodes, a guest can renew its lease after a migration.
        let first = subnet6.range().first();
        let duid = spec.uuid.0.as_bytes().map(|byte| format!("{byte:02x}")).join(":");
        text +=
            &format!("enable-ra\ndhcp-range={first},static,64,{LEASE_TIME6}\ndhcp-duid=0,{duid}\n");
        let mut servers: Vec<_> =
            options.name_servers.iter().filter(|server| server.0.is_ipv6()).collect();
        if options.name_servers.contains(gateway) {
            servers.push(&spec.gateway6);
        }
        let servers = servers.into_iter().map(|server| format!("[{server}]"));
        text += &format!("dhcp-option=option6:dns-server{}\n", list(servers));
    }
    text
}

/// Puts a comma before each value. An option without values is not sent.
fn list(values: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    values.into_iter().map(|value| format!(",{value}")).collect()
}

/// Returns each NIC with its host names below the network's domain.
///
/// Only the first NIC of an instance has names. The first label of an instance's name is a name
/// too, for the instance that is called exactly that, or else for the oldest one.
fn named_members(members: &[NetworkMember]) -> Vec<(&NetworkMember, Vec<&str>)> {
    let mut owners = BTreeMap::new();
    for (position, member) in members.iter().enumerate() {
        owners.entry(member.name.as_str()).or_insert(position);
    }
    for (position, member) in members.iter().enumerate() {
        owners.entry(first_label(member)).or_insert(position);
    }
    let mut members: Vec<_> = members.iter().map(|member| (member, Vec::new())).collect();
    for (name, position) in owners {
        members[position].1.push(name);
    }
    members
}

fn first_label(member: &NetworkMember) -> &str {
    member.name.as_str().split('.').next().unwrap_or_default()
}

/// The host name is not in these lines, because dnsmasq reads some words there as keywords.
fn render_leases(spec: &NetworkSpec) -> String {
    let mut text = String::new();
    for member in &spec.members {
        let addresses = member.addresses.iter().map(|address| match address {
            IpAddr::V4(address) => address.to_string(),
            IpAddr::V6(address) => format!("[{address}]"),
        });
        text += &format!("{}{}\n", member.mac, list(addresses));
    }
    text
}

/// All names are below the network's domain, so that no instance can take that of an outside host.
fn render_names(spec: &NetworkSpec) -> String {
    let mut text = String::new();
    for (member, names) in
        named_members(&spec.members).into_iter().filter(|(_, names)| !names.is_empty())
    {
        let names: String = names.iter().map(|name| format!(" {name}.{}", spec.domain)).collect();
        for address in &member.addresses {
            text += &format!("{address}{names}\n");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use gantry_model::ids::{InstanceUuid, NodeUuid};
    use uuid::Uuid;

    use super::*;

    /// The host names of each NIC, given the name of its instance.
    fn host_names(instances: &[&str]) -> Vec<String> {
        let member = |name: &&str| NetworkMember {
            instance: InstanceUuid(Uuid::nil()),
            name: name.parse().expect("a name"),
            node: NodeUuid(Uuid::nil()),
            mac: String::new(),
            addresses: Vec::new(),
        };
        let members: Vec<_> = instances.iter().map(member).collect();
        named_members(&members).into_iter().map(|(_, names)| names.join(" ")).collect()
    }

    #[test]
    fn a_short_name_belongs_to_the_oldest_instance() {
        assert_eq!(host_names(&["web.b", "web.a"]), ["web web.b", "web.a"]);
    }

    #[test]
    fn an_instance_keeps_its_exact_name_from_an_older_one() {
        assert_eq!(host_names(&["web.b", "web"]), ["web.b", "web"]);
    }

    #[test]
    fn only_the_first_nic_of_an_instance_has_names() {
        assert_eq!(host_names(&["web.a", "web.a"]), ["web web.a", ""]);
    }
}
