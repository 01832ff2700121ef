//! Constructors and chainable setters for the opcodes that programs use most.
//!
//! All fields of an opcode are public, so those without a setter can be assigned directly.

use std::time::Duration;

use super::{
    DiskRequest, InstanceCreate, InstanceFailover, InstanceGrowDisk, InstanceMigrate,
    InstanceReboot, InstanceRemove, InstanceShutdown, NicRequest, RebootType, SHUTDOWN_TIMEOUT,
};
use crate::config::disks::PROVIDER;
use crate::config::os::OS_IMAGE;
use crate::names::{InstanceName, NodeName};
use crate::params::{HypervisorKind, ParamValue};
use crate::units::{MiB, Millis, Seconds};

fn to_seconds(time: Duration) -> Seconds {
    Seconds(Millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX)))
}

impl DiskRequest {
    /// A new, writable disk.
    #[must_use]
    pub fn new(size: MiB) -> Self {
        Self { size, ..Self::default() }
    }

    /// Names the provider that stores the disk. Only for the template `ext`.
    #[must_use]
    pub fn with_provider(mut self, name: &str) -> Self {
        self.ext_params.insert(PROVIDER.to_owned(), name.to_owned());
        self
    }
}

impl InstanceCreate {
    /// Chooses the primary node, instead of leaving that to the allocator.
    #[must_use]
    pub fn on_node(self, primary: NodeName) -> Self {
        Self { pnode: Some(primary), ..self }
    }

    /// Chooses the node for the replicas of a mirrored template.
    #[must_use]
    pub fn with_secondary(self, secondary: NodeName) -> Self {
        Self { snode: Some(secondary), ..self }
    }

    /// Adds a disk.
    #[must_use]
    pub fn with_disk(mut self, disk: DiskRequest) -> Self {
        self.disks.push(disk);
        self
    }

    /// Adds a network interface.
    #[must_use]
    pub fn with_nic(mut self, nic: NicRequest) -> Self {
        self.nics.push(nic);
        self
    }

    /// Sets both the minimum and the maximum memory.
    #[must_use]
    pub fn with_memory(mut self, memory: MiB) -> Self {
        // No node has 4 PiB, so the job refuses a larger amount in any case.
        let mib = u32::try_from(memory.0).unwrap_or(u32::MAX);
        self.beparams.minmem = Some(mib);
        self.beparams.maxmem = Some(mib);
        self
    }

    /// Sets the number of virtual CPUs.
    #[must_use]
    pub fn with_vcpus(mut self, n_vcpus: u32) -> Self {
        self.beparams.vcpus = Some(n_vcpus);
        self
    }

    /// Names the OS definition that installs the instance. Without real disks it is only a label.
    #[must_use]
    pub fn with_os(self, os: &str) -> Self {
        Self { os_type: Some(os.to_owned()), ..self }
    }

    /// Copies an image onto the first disk. `location` is an absolute path on the node, or a URL.
    #[must_use]
    pub fn with_image(mut self, location: &str) -> Self {
        self.osparams.insert(OS_IMAGE.to_owned(), location.to_owned());
        self
    }

    /// Chooses the hypervisor, instead of the cluster's default.
    #[must_use]
    pub fn with_hypervisor(self, kind: HypervisorKind) -> Self {
        Self { hypervisor: Some(kind), ..self }
    }

    /// Sets a hypervisor parameter. The job checks the name and the value.
    #[must_use]
    pub fn with_hypervisor_parameter(mut self, name: &str, value: &str) -> Self {
        self.hvparams.insert(name.to_owned(), ParamValue::Text(value.into()));
        self
    }

    /// Leaves the new instance stopped.
    #[must_use]
    pub fn without_start(self) -> Self {
        Self { start: false, ..self }
    }
}

impl InstanceShutdown {
    /// A shutdown with default options.
    #[must_use]
    pub fn new(instance_name: InstanceName) -> Self {
        Self {
            instance_name,
            timeout: SHUTDOWN_TIMEOUT,
            no_remember: false,
            force: false,
            ignore_offline_nodes: false,
            discard_memory: false,
        }
    }

    /// Sets how long the guest may take to shut down before it is killed.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: to_seconds(timeout), ..self }
    }
}

impl InstanceReboot {
    /// A reboot with default options.
    #[must_use]
    pub fn new(instance_name: InstanceName, reboot_type: RebootType) -> Self {
        Self {
            instance_name,
            reboot_type,
            shutdown_timeout: SHUTDOWN_TIMEOUT,
            ignore_secondaries: false,
        }
    }
}

impl InstanceRemove {
    /// A removal with default options, which bypasses the bin.
    #[must_use]
    pub fn new(instance_name: InstanceName) -> Self {
        Self {
            instance_name,
            shutdown_timeout: SHUTDOWN_TIMEOUT,
            ignore_failures: false,
            use_bin: Some(false),
            serial: None,
        }
    }
}

impl InstanceGrowDisk {
    /// Adds `amount` to the disk with this index.
    #[must_use]
    pub fn new(instance_name: InstanceName, disk: u32, amount: MiB) -> Self {
        Self {
            instance_name,
            disk,
            amount,
            absolute: false,
            wait_for_sync: true,
            ignore_ipolicy: false,
        }
    }
}

impl InstanceMigrate {
    /// Chooses the new primary node; only for disks on shared storage.
    #[must_use]
    pub fn with_target_node(self, node: NodeName) -> Self {
        Self { target_node: Some(node), ..self }
    }
}

impl InstanceFailover {
    /// A failover with default options.
    #[must_use]
    pub fn new(instance_name: InstanceName) -> Self {
        Self {
            instance_name,
            shutdown_timeout: SHUTDOWN_TIMEOUT,
            ignore_consistency: false,
            unattended: false,
            target_node: None,
            iallocator: None,
            ignore_ipolicy: false,
        }
    }

    /// Chooses the new primary node; only for disks on shared storage.
    #[must_use]
    pub fn with_target_node(self, node: NodeName) -> Self {
        Self { target_node: Some(node), ..self }
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    fn decode<T: DeserializeOwned>(mut fields: Value) -> T {
        fields["instance_name"] = json!("web1");
        serde_json::from_value(fields).expect("has the required fields")
    }

    #[test]
    fn constructors_use_the_declared_defaults() {
        let name = || InstanceName::new("web1").expect("valid");
        assert_eq!(InstanceShutdown::new(name()), decode::<InstanceShutdown>(json!({})));
        assert_eq!(
            InstanceRemove::new(name()),
            decode::<InstanceRemove>(json!({ "use_bin": false }))
        );
        assert_eq!(InstanceFailover::new(name()), decode::<InstanceFailover>(json!({})));
        let reboot: InstanceReboot = decode(json!({ "reboot_type": "hard" }));
        assert_eq!(InstanceReboot::new(name(), RebootType::Hard), reboot);
        let grow: InstanceGrowDisk = decode(json!({ "disk": 1, "amount": 8 }));
        assert_eq!(InstanceGrowDisk::new(name(), 1, MiB(8)), grow);
    }
}
