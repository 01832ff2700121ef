//! What `gantry import` is asked to read.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// Where a Proxmox host keeps the configuration of its own guests.
const CONFIG_DIR: &str = "/etc/pve/qemu-server";

/// A machine of another program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A guest of a Proxmox host.
    Proxmox {
        /// The destination for ssh; `None` is this machine.
        host: Option<String>,
        /// The number of the guest.
        vmid: u32,
    },
    /// A file, or the folder of a VMware machine.
    Path(PathBuf),
}

impl FromStr for Source {
    type Err = &'static str;

    /// A file that exists is always meant, even if its name is a number or has a colon.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let path = Path::new(text);
        let own_config = path.strip_prefix(CONFIG_DIR).ok().and_then(Path::to_str);
        let own_vmid = own_config.and_then(|name| name.strip_suffix(".conf")?.parse().ok());
        if let Some(vmid) = own_vmid {
            return Ok(Self::Proxmox { host: None, vmid });
        }
        if path.symlink_metadata().is_ok() {
            return Ok(Self::Path(path.to_owned()));
        }
        if let Ok(vmid) = text.parse() {
            return Ok(Self::Proxmox { host: None, vmid });
        }
        let Some((host, vmid)) = text.rsplit_once(':').filter(|(host, _)| !host.contains('/'))
        else {
            return Ok(Self::Path(path.to_owned()));
        };
        let vmid = vmid.parse().map_err(|_| {
            "a Proxmox host must be followed by the number of a guest, as in root@pve1:100; copy \
             a file to this machine first"
        })?;
        if host.is_empty() || host.starts_with('-') {
            return Err("the name of a host must come before the colon, as in root@pve1:100");
        }
        // ssh takes an IPv6 address without brackets.
        Ok(Self::Proxmox { host: Some(host.replace(['[', ']'], "")), vmid })
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Proxmox { host: Some(host), vmid } => write!(f, "{host}:{vmid}"),
            Self::Proxmox { host: None, vmid } => write!(f, "{vmid}"),
            Self::Path(path) => path.display().fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_is_named_by_its_host_and_number() {
        for (text, host) in [
            ("root@pve1:100", Some("root@pve1")),
            ("root@[fd00::1]:100", Some("root@fd00::1")),
            ("100", None),
            ("/etc/pve/qemu-server/100.conf", None),
        ] {
            let host = host.map(str::to_owned);
            assert_eq!(text.parse(), Ok(Source::Proxmox { host, vmid: 100 }));
        }
    }

    #[test]
    fn a_host_is_no_option_and_has_no_files() {
        for text in ["-v:100", ":100", "pve1:/tmp/backup.vma"] {
            assert!(text.parse::<Source>().is_err(), "{text}");
        }
    }
}
