//! Connects the container NICs that LXC does not attach to a Linux bridge itself.

use std::io;
use std::sync::Arc;

use gantry_host::CommandRunner;
use gantry_host::fs::durable;
use gantry_host::net::netlink::Netlink;
use gantry_model::config::Nic;
use tokio::sync::Mutex;

use crate::blocking::run_path_io;
use crate::error::HvError;
use crate::managed::Guest;
use crate::network::{NicSetup, netlink_error};

/// The name of the NIC's veth device on the node. `None` for bridged NICs, which LXC names.
pub(super) fn veth_name(nic: &Nic) -> Option<String> {
    let digits = nic.uuid.0.simple().to_string();
    (!nic.is_on_linux_bridge()).then(|| format!("veth{}", &digits[..11]))
}

pub(super) struct Veths {
    runner: Arc<dyn CommandRunner>,
    /// Held while connecting, so that a start and the periodic check do not both connect an
    /// interface.
    connecting: Mutex<()>,
}

impl Veths {
    pub(super) fn new(runner: Arc<dyn CommandRunner>) -> Self {
        Self { runner, connecting: Mutex::new(()) }
    }

    pub(super) fn nic_setup(&self) -> NicSetup<'_> {
        NicSetup { runner: &*self.runner, script: None }
    }

    /// Connects new interfaces. LXC recreates them when a container reboots, so a file in the
    /// guest's directory records the ifindex of each connected interface.
    pub(super) async fn connect(&self, guest: &Guest) -> Result<(), HvError> {
        for (index, nic) in guest.spec.nics.iter().enumerate() {
            let Some(name) = veth_name(nic) else { continue };
            let _guard = self.connecting.lock().await;
            let record = guest.dir.join(&name);
            let sysfs = format!("/sys/class/net/{name}/ifindex");
            let Some(current) = run_path_io("read", sysfs.into(), durable::read).await? else {
                continue;
            };
            if run_path_io("read", record.clone(), durable::read).await?.as_ref() != Some(&current)
            {
                self.nic_setup().connect(&name, &guest.spec, index, nic).await?;
                run_path_io("write", record, |path| std::fs::write(path, current)).await?;
            }
        }
        Ok(())
    }

    /// Removes the interfaces of a container that has ended, with their rules and switch ports.
    pub(super) async fn remove(&self, guest: &Guest) -> Result<(), HvError> {
        for nic in &guest.spec.nics {
            let Some(name) = veth_name(nic) else { continue };
            let _guard = self.connecting.lock().await;
            delete(&name).await.map_err(netlink_error("remove", &name))?;
            self.nic_setup().disconnect(&name, nic).await?;
            run_path_io("remove", guest.dir.join(&name), durable::remove).await?;
        }
        Ok(())
    }
}

/// Deletes a veth device. The kernel would do so some time after the container was killed, but the
/// next start needs the name immediately.
async fn delete(name: &str) -> io::Result<()> {
    let netlink = Netlink::open()?;
    let Some(link) = netlink.find_link(name).await? else { return Ok(()) };
    match netlink.delete(&link).await {
        Err(_) if netlink.find_link(name).await?.is_none() => Ok(()),
        deleted => deleted,
    }
}
