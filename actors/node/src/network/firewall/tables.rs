//! Keeps the kernel's tables equal to a record of the NICs on this node.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::time::Duration;

use gantry_host::fs::durable;
use gantry_host::{Command, CommandError};
use gantry_hv::kvm::tap_name;
use gantry_model::config::Nic;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NicUuid};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::NodeFirewall;
use nix::errno::Errno;
use nix::net::if_::if_nametoindex;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use tokio::time::Instant;

use super::ruleset::{FAMILIES, Ruleset, table_name};
use crate::env::{NodeEnv, pool_fault};

pub(super) const NFT: &str = "/usr/sbin/nft";
pub(super) const CONNTRACK: &str = "/usr/sbin/conntrack";
const IP: &str = "/sbin/ip";

/// The name of the record in the state directory.
const RECORD_FILE: &str = "firewall.json";

/// Loading the rules of 1,000 NICs takes less than a second. A higher value only delays the
/// requests behind a program that hangs.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// How long guests are unprotected after the tables were removed. Each check runs `nft` twice.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How often NICs are checked if none is filtered. This only keeps the record small.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// How long a NIC without a tap keeps its rules. They are loaded before the tap is created, so this
/// must be longer than any start. A longer time only keeps unused rules.
const ABSENCE_MAX: Duration = Duration::from_secs(60 * 60);

pub(super) enum Request {
    /// The taps of these NICs are about to be created.
    Add {
        instance: InstanceUuid,
        nics: Vec<Nic>,
    },
    Update(NodeFirewall),
    /// Forgets the instance's NICs whose taps are gone.
    Release(InstanceUuid),
    /// Restores the tables if necessary, and forgets NICs whose taps have been gone for long.
    Check,
}

/// A NIC as it was plugged in, with its current firewall settings. NICs without any are recorded
/// too, because they may get some while the configuration already has other addresses for them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    instance: InstanceUuid,
    nic: Nic,
}

#[derive(Default)]
pub(super) struct Tables {
    /// `None` until the record has been read.
    entries: Option<Vec<Entry>>,
    /// The version of the rules that were last loaded; `None` if there are no tables.
    loaded: Option<String>,
    absent_since: BTreeMap<NicUuid, Instant>,
}

impl Tables {
    /// The time until the next [`Request::Check`]; `None` if there is nothing to check.
    pub(super) fn check_interval(&self) -> Option<Duration> {
        match &self.entries {
            _ if self.loaded.is_some() => Some(CHECK_INTERVAL),
            Some(entries) if entries.is_empty() => None,
            _ => Some(IDLE_INTERVAL),
        }
    }

    /// Applies a request. After a failure, the old rules are in place, or the next check restores
    /// them.
    pub(super) async fn handle(&mut self, env: &NodeEnv, request: Request) -> Result<(), Fault> {
        let old = self.read_entries(env).await?;
        let mut new = old.clone();
        match request {
            Request::Add { instance, nics } => {
                for nic in nics {
                    prepare_bridge(env, &nic).await?;
                    delete_connections(env, &nic).await?;
                    self.absent_since.remove(&nic.uuid);
                    new.retain(|entry| entry.nic.uuid != nic.uuid);
                    new.push(Entry { instance, nic });
                }
            }
            Request::Update(call) => {
                for entry in &mut new {
                    let checked_source = entry.nic.firewall.checks_source();
                    if !call.apply_to(&mut entry.nic) {
                        continue;
                    }
                    super::check(env, HypervisorKind::Kvm, std::slice::from_ref(&entry.nic))?;
                    if !checked_source {
                        prepare_bridge(env, &entry.nic).await?;
                    }
                }
            }
            Request::Release(instance) => {
                new.retain(|entry| entry.instance != instance || !is_absent(&tap_name(&entry.nic)));
            }
            Request::Check => self.remove_absent(&mut new),
        }
        self.load(env, &new).await?;
        if new != old {
            write_record(env, new.clone()).await?;
            self.entries = Some(new);
        }
        Ok(())
    }

    async fn read_entries(&mut self, env: &NodeEnv) -> Result<Vec<Entry>, Fault> {
        if let Some(entries) = &self.entries {
            return Ok(entries.clone());
        }
        let entries = read_record(env).await?;
        self.loaded = render(env, &entries).version;
        self.entries = Some(entries.clone());
        Ok(entries)
    }

    fn remove_absent(&mut self, entries: &mut Vec<Entry>) {
        let now = Instant::now();
        let earlier = std::mem::take(&mut self.absent_since);
        entries.retain(|entry| {
            if !is_absent(&tap_name(&entry.nic)) {
                return true;
            }
            let since = earlier.get(&entry.nic.uuid).copied().unwrap_or(now);
            self.absent_since.insert(entry.nic.uuid, since);
            now - since < ABSENCE_MAX
        });
    }

    /// Replaces the tables in one transaction, unless the kernel already has these rules.
    async fn load(&mut self, env: &NodeEnv, entries: &[Entry]) -> Result<(), Fault> {
        let attempted = "load the firewall rules";
        let Ruleset { script, version } = render(env, entries);
        if version == self.loaded {
            let Some(version) = &version else { return Ok(()) };
            if is_in_kernel(env, version).await {
                return Ok(());
            }
            tracing::info!("the firewall rules of the guests are missing, and are loaded again");
        }
        let write = move || -> io::Result<NamedTempFile> {
            let mut file = NamedTempFile::new()?;
            file.write_all(script.as_bytes())?;
            Ok(file)
        };
        let file = env.run_quick("write the firewall rules", write).await;
        let file = file
            .map_err(|error| pool_fault(&error, attempted))?
            .map_err(|error| Fault::from_error(FaultCode::EnvironmentError, attempted, &error))?;
        let command = Command::new(NFT).arg("-f").arg(file.path()).timeout(COMMAND_TIMEOUT);
        // After a timeout the kernel may have either version, so the next check must look.
        self.loaded = self.loaded.take().or_else(|| version.clone());
        if let Err(error) = env.programs.run(command).await {
            let mut fault = Fault::from_error(FaultCode::EnvironmentError, attempted, &error);
            let advice = "rule sets on a bridge need the module nf_conntrack_bridge";
            fault.chain.insert(0, advice.into());
            return Err(fault);
        }
        self.loaded = version;
        Ok(())
    }
}

fn render(env: &NodeEnv, entries: &[Entry]) -> Ruleset {
    Ruleset::new(env.node, entries.iter().map(|entry| &entry.nic))
}

/// Whether an interface certainly does not exist.
fn is_absent(interface: &str) -> bool {
    if_nametoindex(interface) == Err(Errno::ENODEV)
}

/// Whether both tables exist with this version. A host's firewall may also have restored an older
/// copy of them.
async fn is_in_kernel(env: &NodeEnv, version: &str) -> bool {
    let table = table_name(env.node);
    for family in FAMILIES {
        let args = ["--terse", "list", "chain", family, table.as_str(), "version"];
        let command = Command::new(NFT).args(args).timeout(COMMAND_TIMEOUT);
        if !env.programs.run(command).await.is_ok_and(|output| output.text().contains(version)) {
            return false;
        }
    }
    true
}

/// Makes the bridge learn MAC addresses only from frames that anti-spoofing has accepted.
async fn prepare_bridge(env: &NodeEnv, nic: &Nic) -> Result<(), Fault> {
    let bridge = nic.nicparams.link.as_deref().unwrap_or_default();
    // The hypervisor reports a missing bridge.
    if !nic.is_on_linux_bridge() || !nic.firewall.checks_source() || is_absent(bridge) {
        return Ok(());
    }
    let args = ["link", "set", "dev", bridge, "type", "bridge", "no_linklocal_learn", "1"];
    let result = env.programs.run(Command::new(IP).args(args).timeout(COMMAND_TIMEOUT)).await;
    result.map(drop).map_err(|error| {
        Fault::from_error(FaultCode::EnvironmentError, "protect the bridge from spoofing", &error)
    })
}

/// Deletes the tracked connections of a guest that arrives. If it was here before, they have old
/// sequence numbers, and the kernel would consider the packets of open connections invalid.
async fn delete_connections(env: &NodeEnv, nic: &Nic) -> Result<(), Fault> {
    if nic.firewall.rules.is_none() {
        return Ok(());
    }
    let addresses: Vec<String> = nic.addresses().map(|address| address.to_string()).collect();
    for address in &addresses {
        for side in ["--orig-src", "--reply-src"] {
            let command = Command::new(CONNTRACK).args(["--delete", side, address.as_str()]);
            match env.programs.run(command.timeout(COMMAND_TIMEOUT)).await {
                Ok(_) => {}
                // The exit code is the same as for real errors.
                Err(CommandError::Failed { stderr_tail, .. })
                    if stderr_tail.contains(" 0 flow entries") => {}
                Err(error) => {
                    let attempted = "delete the guest's old connections";
                    return Err(Fault::from_error(FaultCode::EnvironmentError, attempted, &error));
                }
            }
        }
    }
    Ok(())
}

async fn read_record(env: &NodeEnv) -> Result<Vec<Entry>, Fault> {
    let path = env.state_dir.join(RECORD_FILE);
    let bytes = env.run_path_io("read the firewall's record", &path, durable::read).await?;
    let Some(bytes) = bytes else { return Ok(Vec::new()) };
    serde_json::from_slice(&bytes).map_err(|error| {
        let path = path.display();
        let text = format!("{path} is damaged ({error}); remove it, and restart the node's guests");
        Fault::new(FaultCode::EnvironmentError, text)
    })
}

async fn write_record(env: &NodeEnv, entries: Vec<Entry>) -> Result<(), Fault> {
    let path = env.state_dir.join(RECORD_FILE);
    env.run_path_io("write the firewall's record", &path, move |path| {
        durable::write(path, &serde_json::to_vec(&entries)?)
    })
    .await
}
