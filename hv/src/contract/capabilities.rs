//! Optional hypervisor capabilities, each a trait with its own conformance tests.
//!
//! A missing capability is refused with [`HvError::Unsupported`] and never emulated.

use std::net::IpAddr;

use futures_util::future::BoxFuture;
use gantry_model::config::machine::{DiskDevice, NicDevice};
use gantry_model::config::pci::PciDevice;
use gantry_model::config::{GuestSpec, Nic, RateLimits, Volume};
use gantry_model::ids::{DiskUuid, InstanceUuid, NicUuid};
use gantry_model::messages::OpenedDisplay;
use gantry_model::names::InstanceName;
use gantry_model::units::MiB;
use tokio::io::{AsyncRead, AsyncWrite};
use uuid::Uuid;

use crate::contract::fleecing::Fleecing;
use crate::contract::live_copy::{LiveCopy, Quiesce};
use crate::contract::migration::LiveMigration;
use crate::contract::{Device, Hypervisor, Started};
use crate::error::HvError;

/// The optional traits that a hypervisor implements.
#[derive(Clone, Copy, Default)]
pub struct Capabilities<'a> {
    /// Guests have a serial console.
    pub console: Option<&'a dyn SerialConsole>,
    /// A running guest can be taken over from Ganeti, and given back.
    pub handover: Option<&'a dyn crate::Handover>,
    /// A guest can be reset.
    pub reset: Option<&'a dyn Reset>,
    /// A guest can be started paused.
    pub pause: Option<&'a dyn Pause>,
    /// The memory of a running guest can be changed.
    pub balloon: Option<&'a dyn Balloon>,
    /// The disks and network interfaces of a guest can have rate limits.
    pub throttle: Option<&'a dyn Throttle>,
    /// Disks and network interfaces can be added to a running guest, and removed from it.
    pub hotplug: Option<&'a dyn Hotplug>,
    /// A running guest can be notified that a disk has grown.
    pub disk_resize: Option<&'a dyn DiskResize>,
    /// A running guest can migrate to another node.
    pub live_migration: Option<&'a dyn LiveMigration>,
    /// The memory of a guest can be saved to a file, and loaded again.
    pub saved_memory: Option<&'a dyn crate::SavedMemory>,
    /// A running guest can be quiesced, so that it briefly stops writing.
    pub quiesce: Option<&'a dyn Quiesce>,
    /// The disks of a running guest can be copied.
    pub live_copy: Option<&'a dyn LiveCopy>,
    /// A point-in-time image of a running guest's disks can be exported.
    pub fleecing: Option<&'a dyn Fleecing>,
    /// A guest can run while its disks are still being restored.
    pub overlays: Option<&'a dyn crate::Overlays>,
    /// A running guest can get more CPUs and memory than it was started with.
    pub enlarge: Option<&'a dyn Enlarge>,
    /// Displays can have one-time passwords.
    pub display: Option<&'a dyn GraphicalConsole>,
    /// An agent inside a guest can be queried.
    pub agent: Option<&'a dyn GuestAgent>,
    /// The hypervisor knows more about reaching a guest than the spec of its last start says.
    pub ports: Option<&'a dyn GuestPorts>,
    /// Guests can have PCI devices from pools.
    pub pci_pools: Option<&'a dyn PciPools>,
}

/// Gives guests the PCI devices of their pools.
pub trait PciPools: Send + Sync {
    /// Lists the devices that guests have or are about to get, each with its instance.
    fn list_assigned(&self) -> BoxFuture<'_, Result<Vec<(PciDevice, InstanceName)>, HvError>>;
}

/// Shortcuts to the optional traits. They fail with [`HvError::Unsupported`] if a trait is missing.
impl dyn Hypervisor {
    /// See [`SerialConsole::console`].
    pub async fn console(&self, instance: InstanceUuid) -> Result<Box<dyn ConsoleStream>, HvError> {
        self.require(self.capabilities().console, "open a serial console")?.console(instance).await
    }

    /// See [`Reset::reset`].
    pub async fn reset(&self, instance: InstanceUuid, mark: Uuid) -> Result<(), HvError> {
        self.require(self.capabilities().reset, "reset guests")?.reset(instance, mark).await
    }

    /// See [`Pause::start_paused`].
    pub async fn start_paused(
        &self,
        spec: &GuestSpec,
        disks: &[Device],
    ) -> Result<Started, HvError> {
        self.require(self.capabilities().pause, "pause guests")?.start_paused(spec, disks).await
    }

    /// See [`Quiesce`].
    pub fn quiescer(&self) -> Result<&dyn Quiesce, HvError> {
        self.require(
            self.capabilities().quiesce,
            "pause a running guest; shut the instance down first",
        )
    }

    /// See [`LiveCopy`].
    pub fn live_copy(&self) -> Result<&dyn LiveCopy, HvError> {
        let what = "copy the disks of a running guest; shut the instance down first";
        self.require(self.capabilities().live_copy, what)
    }

    /// See [`Fleecing`].
    pub fn fleecing(&self) -> Result<&dyn Fleecing, HvError> {
        self.require(
            self.capabilities().fleecing,
            "back up a running guest; shut the instance down first",
        )
    }

    /// See [`Overlays`](crate::Overlays).
    pub fn overlays(&self) -> Result<&dyn crate::Overlays, HvError> {
        self.require(self.capabilities().overlays, "start a guest during its restore")
    }

    /// See [`SavedMemory`](crate::SavedMemory).
    pub fn saved_memory(&self) -> Result<&dyn crate::SavedMemory, HvError> {
        self.require(self.capabilities().saved_memory, "save the memory of a guest")
    }

    /// See [`Hotplug`].
    pub fn hotplug(&self) -> Result<&dyn Hotplug, HvError> {
        self.require(self.capabilities().hotplug, "hotplug")
    }

    /// See [`Throttle`].
    pub fn throttle(&self) -> Result<&dyn Throttle, HvError> {
        self.require(self.capabilities().throttle, "limit the rates of a guest")
    }

    /// See [`Balloon`].
    pub fn balloon(&self) -> Result<&dyn Balloon, HvError> {
        self.require(self.capabilities().balloon, "change the memory of a running guest")
    }

    /// See [`Enlarge`].
    pub fn enlarge(&self) -> Result<&dyn Enlarge, HvError> {
        self.require(self.capabilities().enlarge, "add CPUs or memory to a running guest")
    }

    /// See [`GraphicalConsole`].
    pub fn display(&self) -> Result<&dyn GraphicalConsole, HvError> {
        self.require(self.capabilities().display, "make passwords for displays")
    }

    /// See [`GuestAgent`].
    pub fn agent(&self) -> Result<&dyn GuestAgent, HvError> {
        self.require(self.capabilities().agent, "talk to guest agents")
    }

    fn require<T>(&self, capability: Option<T>, what: &'static str) -> Result<T, HvError> {
        capability.ok_or(HvError::Unsupported { kind: self.kind(), what })
    }
}

/// A bidirectional serial console stream. Reading starts with the buffered output and ends when the
/// guest exits. Several streams may be open at once.
pub trait ConsoleStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ConsoleStream for T {}

/// Connects to serial consoles.
pub trait SerialConsole: Send + Sync {
    /// Opens the serial console of a running guest.
    ///
    /// # Errors
    /// [`HvError::NotRunning`], or [`HvError::NoConsole`] if the guest was started without one.
    fn console(
        &self,
        instance: InstanceUuid,
    ) -> BoxFuture<'_, Result<Box<dyn ConsoleStream>, HvError>>;

    /// The final console output of the instance's last run, if the hypervisor has kept it.
    fn last_output(&self, _instance: InstanceUuid) -> BoxFuture<'_, Vec<u8>> {
        Box::pin(async { Vec::new() })
    }
}

/// Hard reset of guests.
pub trait Reset: Send + Sync {
    /// Resets a guest without ending its process. `mark` is stored with the guest, so that
    /// [`Hypervisor::recover`] can tell whether this reset has happened.
    ///
    /// # Errors
    /// [`HvError::NotRunning`], or [`HvError::EndsOnReset`] if the guest would exit instead.
    fn reset(&self, instance: InstanceUuid, mark: Uuid) -> BoxFuture<'_, Result<(), HvError>>;
}

/// Starts guests paused.
pub trait Pause: Send + Sync {
    /// Creates a guest and pauses it before its first instruction. [`Hypervisor::start`] of the
    /// same epoch resumes it.
    ///
    /// # Errors
    /// As for [`Hypervisor::start`].
    fn start_paused<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Started, HvError>>;
}

/// Changes the memory of running guests.
pub trait Balloon: Send + Sync {
    /// Resizes the guest's memory and waits until it has the new size, which its report then shows.
    ///
    /// # Errors
    /// [`HvError::NotRunning`], [`HvError::NotResized`] if the guest does not cooperate, or
    /// [`HvError::Invalid`] if `memory` is zero or exceeds the size of the virtual machine.
    fn set_memory(&self, instance: InstanceUuid, memory: MiB)
    -> BoxFuture<'_, Result<(), HvError>>;
}

/// Rate limits. Such a hypervisor also applies [`GuestSpec::limits`] when a guest starts or
/// arrives, and to each device that is added.
pub trait Throttle: Send + Sync {
    /// Replaces the limits of a running guest. Idempotent.
    fn set_limits(
        &self,
        instance: InstanceUuid,
        limits: RateLimits,
    ) -> BoxFuture<'_, Result<(), HvError>>;
}

/// Adds CPUs and memory to running guests. Both methods take the new total and are idempotent. They
/// fail if the guest is not running, already has more, or cannot take that much.
pub trait Enlarge: Send + Sync {
    /// Adds virtual CPUs. The guest has to bring them online.
    fn add_vcpus(&self, instance: InstanceUuid, total: u32) -> BoxFuture<'_, Result<(), HvError>>;

    /// Adds memory. The guest has to bring it online.
    fn add_memory(&self, instance: InstanceUuid, total: MiB) -> BoxFuture<'_, Result<(), HvError>>;
}

/// Opens the displays of running guests.
pub trait GraphicalConsole: Send + Sync {
    /// Returns the address of the display. With `one_time_password`, also creates a password for
    /// one connection. The previous password stops working, but viewers stay connected.
    ///
    /// # Errors
    /// [`HvError::NotRunning`] if the guest is not running.
    fn open(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<OpenedDisplay, HvError>>;
}

/// Queries the agents in running guests. An agent may be absent, and its answers are untrusted.
pub trait GuestAgent: Send + Sync {
    /// The guest's IP addresses, without loopback and link-local ones.
    ///
    /// # Errors
    /// [`HvError::NotRunning`], or [`HvError::Agent`] if the agent does not answer.
    fn addresses(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<Vec<IpAddr>, HvError>>;
}

/// Helps the node to connect to the servers of a running guest.
pub trait GuestPorts: Send + Sync {
    /// The spec that the guest runs with, after migrations and hotplug.
    ///
    /// # Errors
    /// [`HvError::NotRunning`].
    fn running_spec(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<GuestSpec, HvError>>;

    /// If the guest has user-mode networking, connects to one of its TCP ports. The connection
    /// is closed at once if the guest refuses it.
    ///
    /// # Errors
    /// [`HvError::NotRunning`], or the hypervisor's failure.
    fn connect(
        &self,
        instance: InstanceUuid,
        port: u16,
    ) -> BoxFuture<'_, Result<Option<tokio::net::TcpStream>, HvError>>;
}

/// A device that is added to a running guest.
#[derive(Clone, Debug)]
pub enum NewDevice {
    /// A disk that is attached to the node, and its stored address if it has one.
    Disk(Volume, Device, Option<DiskDevice>),
    /// A network interface.
    Nic {
        /// With all parameters filled in.
        nic: Nic,
        /// The index among the instance's NICs, which need not be its position on the bus.
        index: usize,
        /// The variables of its network, for network scripts.
        variables: std::collections::BTreeMap<String, String>,
        /// Its stored address, if it has one.
        stored: Option<NicDevice>,
    },
}

/// A device of a running guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceId {
    /// A disk, by its UUID.
    Disk(DiskUuid),
    /// A network interface, by its UUID.
    Nic(NicUuid),
}

/// Changes the devices of running guests. All methods are idempotent, and fail if the guest is not
/// running.
pub trait Hotplug: Send + Sync {
    /// Adds a device.
    fn plug(&self, instance: InstanceUuid, device: NewDevice)
    -> BoxFuture<'_, Result<(), HvError>>;

    /// Removes a device, and returns when the guest has released it.
    fn unplug(
        &self,
        instance: InstanceUuid,
        device: DeviceId,
    ) -> BoxFuture<'_, Result<(), HvError>>;

    /// The devices that the guest has now. After a crash, this shows whether a change has happened.
    fn devices(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<Vec<DeviceId>, HvError>>;

    /// Inserts a CD or ejects it, even if the guest has locked the drive. `drive` is an index in
    /// [`CDROM_PARAMS`](gantry_model::params::CDROM_PARAMS), and `medium` a value of that
    /// parameter. The guest keeps the drive in any case.
    fn change_medium<'a>(
        &'a self,
        _instance: InstanceUuid,
        _drive: usize,
        _medium: &'a str,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async { Err(HvError::NoHotplug { reason: "for CDs".to_owned() }) })
    }
}

/// Notifies running guests that a disk has grown.
pub trait DiskResize: Send + Sync {
    /// Makes the new size visible to the guest without a restart. `size_bytes` is the size that the
    /// storage reports, which may be rounded up. Idempotent.
    ///
    /// # Errors
    /// [`HvError::NotRunning`], [`HvError::NoSuchDisk`] if the guest was started without the disk,
    /// or [`HvError::WouldShrink`] if the guest already sees a larger size.
    fn resize_disk<'a>(
        &'a self,
        disk: &'a Volume,
        size_bytes: u64,
    ) -> BoxFuture<'a, Result<(), HvError>>;
}
