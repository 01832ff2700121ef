//! Gives PCI devices to a guest before QEMU starts, and takes them back after it has exited.
//!
//! A device belongs to the guest whose record names it, until that guest's exit is recorded. So
//! nothing else has to survive a crash of the daemon. The kernel is a second guard: only one
//! process can open an IOMMU group.

use futures_util::future::BoxFuture;
use gantry_host::{Blocking, Command, run_blocking};
use gantry_model::config::pci::{HostFunction, PciDevice};
use gantry_model::config::{GuestSpec, MacAddress};
use gantry_model::names::InstanceName;

use super::records::GuestRecord;
use crate::contract::capabilities::PciPools;
use crate::error::HvError;
use crate::kvm::cmdline::kvm_params;
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::run_dir::RunDir;
use crate::kvm::sandbox::scope::run_through;
use crate::network::{NETWORK_TIMEOUT, NicSetup, find_program, network_command_error, parse_vlans};
use crate::pci::{Holders, PciAssignment, PciBus, VirtualPort, assign_devices};

const MODPROBE_PROGRAMS: [&str; 2] = ["/usr/sbin/modprobe", "/sbin/modprobe"];
const PRLIMIT_PROGRAMS: [&str; 2] = ["/usr/bin/prlimit", "/bin/prlimit"];

/// What QEMU may lock besides the guest's memory, for firmware and the memory of emulated devices.
const LOCKED_EXTRA_MIB: u64 = 1024;

impl KvmHypervisor {
    /// Checks that the node has usable devices for the guest, even if others have them now.
    pub(crate) async fn check_devices(&self, spec: &GuestSpec) -> Result<(), HvError> {
        if !spec.has_host_devices() {
            return Ok(());
        }
        let host =
            self.in_run_dir(&self.run_dir(spec.instance), |_| PciBus::local().scan()).await?;
        assign_devices(spec, &host, Holders::new()).map(drop)
    }

    /// Chooses the guest's devices, and writes its record so that no other start takes them.
    pub(crate) async fn claim_devices(
        &self,
        dir: &RunDir,
        record: GuestRecord,
    ) -> Result<GuestRecord, HvError> {
        if !record.spec.has_host_devices() {
            return Ok(record);
        }
        let guard = self.pci_lock.clone().lock_owned().await;
        let base = self.config.base.clone();
        let claim = move |dir: &RunDir| {
            // The closure keeps the lock, because it continues if this future is dropped.
            let _guard = guard;
            let bus = PciBus::local();
            let host = bus.scan()?;
            let mut holders = find_holders(&base, dir)?;
            holders.extend(find_foreign_holders(&bus, &host, &record.spec, &holders));
            let pci = assign_devices(&record.spec, &host, holders)?;
            let record = GuestRecord { pci, ..record };
            dir.begin_start(&record).map(|()| record)
        };
        self.in_run_dir(dir, claim).await
    }

    /// Binds and resets the claimed devices, and gives virtual functions the settings of their
    /// NICs.
    pub(crate) async fn prepare_devices(
        &self,
        dir: &RunDir,
        record: &GuestRecord,
    ) -> Result<(), HvError> {
        if record.pci.is_empty() {
            return Ok(());
        }
        if !PciBus::local().has_vfio_driver() {
            let program = find_program(&*self.config.runner, &MODPROBE_PROGRAMS, "kmod")?;
            let load = Command::new(program).arg("vfio-pci").timeout(NETWORK_TIMEOUT);
            let loaded = self.config.runner.run(load).await;
            loaded.map_err(|source| HvError::NoVfio { source: Box::new(source) })?;
        }
        for PciAssignment { device, port } in &record.pci {
            let device = device.clone();
            self.in_run_dir(dir, move |_| PciBus::local().prepare_for_guest(&device)).await?;
            let Some(port) = port else { continue };
            for nic in record.spec.nics.iter().filter(|nic| nic.uuid == port.nic) {
                let vlan = parse_vlans(nic)?.untagged.ok_or(HvError::NoPortVlan)?;
                self.nic_setup().configure_port(port, nic.mac, Some(vlan)).await?;
            }
        }
        Ok(())
    }

    /// Clears the virtual functions of a guest whose exit may be recorded already, unless another
    /// guest has taken them since.
    pub(crate) async fn release_devices(
        &self,
        dir: &RunDir,
        record: &GuestRecord,
    ) -> Result<(), HvError> {
        if record.pci.is_empty() {
            return Ok(());
        }
        let _guard = self.pci_lock.lock().await;
        let base = self.config.base.clone();
        let holders = self.in_run_dir(dir, move |dir| find_holders(&base, dir)).await?;
        let is_free = |own: &&PciAssignment| holders.iter().all(|(held, _)| *held != own.device);
        let free: Vec<PciAssignment> = record.pci.iter().filter(is_free).cloned().collect();
        self.nic_setup().clear_ports(&*self.config.blocking, &free).await;
        Ok(())
    }

    /// Raises QEMU's limit for locked memory. VFIO locks all memory of the guest, and locks parts
    /// of it again after QEMU has dropped its privileges.
    pub(crate) fn with_locked_memory(
        &self,
        command: Command,
        record: &GuestRecord,
    ) -> Result<Command, HvError> {
        if record.pci.is_empty() {
            return Ok(command);
        }
        let memory_mib = record.spec.memory.0.max(kvm_params(&record.spec)?.max_memory.into());
        // The kernel clears all of that memory before QEMU is ready.
        let timeout = command.get_timeout() + std::time::Duration::from_secs(memory_mib / 512);
        let program = find_program(&*self.config.runner, &PRLIMIT_PROGRAMS, "util-linux")?;
        let limit = format!("--memlock={}", (memory_mib + LOCKED_EXTRA_MIB) << 20);
        Ok(run_through(Command::new(program).arg(limit), &command).timeout(timeout))
    }
}

impl NicSetup<'_> {
    /// The card then drops what the guest sends from another MAC address and, only if there is a
    /// `vlan`, what it sends with a tag.
    async fn configure_port(
        &self,
        port: &VirtualPort,
        mac: MacAddress,
        vlan: Option<u16>,
    ) -> Result<(), HvError> {
        let index = port.index.to_string();
        let mac = mac.to_string();
        let vlan = vlan.unwrap_or(0).to_string();
        let target = ["link", "set", "dev", &port.interface, "vf", &index];
        let settings = ["mac", &mac, "vlan", &vlan, "spoofchk", "on", "trust", "off"];
        let result = self.run_ip(target.into_iter().chain(settings)).await?;
        result.map_err(network_command_error("set up a virtual function of", &port.interface))
    }

    /// Removes the guest's MAC addresses from the card. It would otherwise keep the packets for
    /// them when the guest runs on another node.
    pub(crate) async fn clear_ports(&self, blocking: &dyn Blocking, assignments: &[PciAssignment]) {
        if assignments.iter().all(|assignment| assignment.port.is_none()) {
            return;
        }
        let Ok(Ok(host)) = run_blocking(blocking, || PciBus::local().scan()).await else {
            return tracing::warn!("could not read the PCI devices to clear a virtual function");
        };
        for port in assignments.iter().filter_map(|assignment| assignment.current_port(&host)) {
            if let Err(error) = self.configure_port(&port, MacAddress::default(), None).await {
                tracing::warn!(%error, "could not clear a virtual function");
            }
        }
    }
}

impl PciPools for KvmHypervisor {
    fn list_assigned(&self) -> BoxFuture<'_, Result<Vec<(PciDevice, InstanceName)>, HvError>> {
        let base = self.config.base.clone();
        Box::pin(async move {
            let list = move || Ok(read_assigned(&RunDir::list(&base)?));
            let listed = run_blocking(&*self.config.blocking, list).await;
            listed.map_err(|source| HvError::NoThread { source })?
        })
    }
}

fn read_assigned(dirs: &[RunDir]) -> Vec<(PciDevice, InstanceName)> {
    let mut assigned = Vec::new();
    for dir in dirs {
        // If a record is unreadable, its guest still has the IOMMU group open.
        if let Ok(Some(record)) = dir.read_record()
            && !matches!(dir.read_exit(), Ok(Some(_)))
        {
            let name = record.spec.name;
            assigned.extend(record.pci.into_iter().map(|one| (one.device, name.clone())));
        }
    }
    assigned
}

/// The devices of all guests except that of `own`.
fn find_holders(base: &std::path::Path, own: &RunDir) -> Result<Holders, HvError> {
    let mut dirs = RunDir::list(base)?;
    dirs.retain(|dir| dir.instance() != own.instance());
    let assigned = read_assigned(&dirs).into_iter();
    Ok(assigned.map(|(device, name)| (device, name.to_string())).collect())
}

/// The devices of the guest's pools that are open although no record names them. The `known`
/// ones are not tried, because a QEMU that is starting could not open them meanwhile.
fn find_foreign_holders(
    bus: &PciBus,
    host: &[HostFunction],
    spec: &GuestSpec,
    known: &Holders,
) -> Holders {
    let is_open = |address| HostFunction::find(host, address).is_ok_and(|one| bus.is_open(one));
    let devices = spec.pci_pools.values().flatten();
    let unknown = devices.filter(|device| !known.iter().any(|(held, _)| held.overlaps(device)));
    let open = unknown.filter(|device| device.addresses().any(is_open));
    open.map(|device| (device.clone(), "another program".to_owned())).collect()
}
