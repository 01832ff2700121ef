//! Parameters of the lxc and chroot hypervisors. See `docs/containers.md`.

use super::cpu_mask::{CpuMask, CpuSet};
use super::hypervisor::HypervisorParams;
use super::kvm_rules::conflict;
use super::set::{ParamSpec, ParameterSet, parameter_set};
use super::value::ParamKind::{Number, RequiredPath, Text, Token};
use super::value::{ParamError, ParamRef, ParamType};

/// The devices that a container may use by default: null, zero, full, random, urandom, aio, tty,
/// console, ptmx and the pseudo-terminals.
const DEFAULT_DEVICES: &str =
    "c 1:3 rw,c 1:5 rw,c 1:7 rw,c 1:8 rw,c 1:9 rw,c 1:10 rw,c 5:0 rw,c 5:1 rw,c 5:2 rw,c 136:* rw";

/// Configuration keys that Gantry manages to find, limit and attach to a container.
const MANAGED_KEYS: [&str; 5] =
    ["lxc.cgroup.dir", "lxc.cgroup.relative", "lxc.console", "lxc.include", "lxc.rootfs"];

parameter_set! {
    /// Parameters of LXC containers.
    LxcParams {
        /// The node's processors to use, one for each virtual CPU; empty allows any.
        cpu_mask: String = Text(""), Token;
        /// Devices that the container may use, such as `c 1:3 rw`, separated by commas.
        devices: String = Text(DEFAULT_DEVICES), Text;
        /// Capabilities that the container's root user loses, separated by commas.
        drop_capabilities: String = Text("mac_override,sys_boot,sys_module,sys_time,sys_admin"),
            Token;
        /// cgroup 2 controllers in addition to cpu, cpuset and memory.
        extra_cgroups: String = Text(""), Token;
        /// More lines of LXC's configuration, separated by commas.
        extra_config: String = Text(""), Text;
        /// Terminals for `lxc-console`.
        num_ttys: u32 = Number(6), Number(0, 64);
        /// Seconds that LXC may take to start the container.
        startup_timeout: u32 = Number(30), Number(1, 240);
    }
}

parameter_set! {
    /// Parameters of chroot guests.
    ChrootParams {
        /// The program in the guest that is called with `start` and `stop`.
        init_script: String = Text("/ganeti-chroot"), RequiredPath;
    }
}

impl HypervisorParams for ChrootParams {}

impl HypervisorParams for LxcParams {
    fn check(&self, vcpus: Option<u32>) -> Result<(), ParamError> {
        self.check_values()?;
        self.check_mask(vcpus)?;
        if let Some(rule) = Self::split_list(&self.devices).find(|rule| !is_device_rule(rule)) {
            return Err(conflict("devices", rule, "is not a rule such as c 1:3 rw"));
        }
        for line in Self::split_list(&self.extra_config) {
            if !line.starts_with("lxc.") || !line.contains('=') {
                return Err(conflict("extra_config", line, "is not of the form lxc.KEY = VALUE"));
            }
            if MANAGED_KEYS.iter().any(|key| line.starts_with(key)) {
                return Err(conflict("extra_config", line, "would change what Gantry manages"));
            }
        }
        Ok(())
    }
}

impl LxcParams {
    /// The items of a comma-separated list.
    pub fn split_list(list: &str) -> impl Iterator<Item = &str> {
        list.split(',').map(str::trim).filter(|item| !item.is_empty())
    }

    fn check_mask(&self, vcpus: Option<u32>) -> Result<(), ParamError> {
        let mask = &self.cpu_mask;
        match (CpuMask::parse(mask), vcpus) {
            _ if mask.is_empty() => Ok(()),
            (Ok(CpuMask::Guest(CpuSet::Some(cpus))), Some(n_vcpus))
                if cpus.len() != n_vcpus as usize =>
            {
                let reason =
                    format!("has {} processors, but there are {n_vcpus} virtual CPUs", cpus.len());
                Err(conflict("cpu_mask", mask, reason))
            }
            (Ok(CpuMask::Guest(CpuSet::Some(_))), _) => Ok(()),
            _ => Err(conflict("cpu_mask", mask, "must be a list such as 0-2,5, or empty")),
        }
    }
}

fn is_device_rule(rule: &str) -> bool {
    let is_number = |text: &str| text == "*" || text.parse::<u32>().is_ok();
    let ["a" | "b" | "c", numbers, access] = rule.split(' ').collect::<Vec<_>>()[..] else {
        return false;
    };
    numbers.split_once(':').is_some_and(|(major, minor)| is_number(major) && is_number(minor))
        && access.chars().all(|letter| "rwm".contains(letter))
}
