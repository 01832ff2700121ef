//! Reads PCI functions from sysfs, and hands them to VFIO. Everything here blocks.
//!
//! The files are described in the kernel's `Documentation/ABI/testing/sysfs-bus-pci`.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use gantry_model::config::pci::{
    HostFunction, HostPciAddress, HostUse, PciDevice, PciIds, VirtualFunction,
};

use crate::error::{HvError, io_error};

const VFIO_DRIVER: &str = "vfio-pci";

/// A driver that only keeps other drivers away from a device.
const STUB_DRIVER: &str = "pci-stub";

/// `IFF_UP` in the flags of a network interface.
const INTERFACE_UP: u32 = 1;

/// The PCI bus of a machine.
#[derive(Clone, Debug)]
pub struct PciBus {
    /// The root of the file system: `/`, except in tests.
    root: PathBuf,
}

impl PciBus {
    /// The bus of this machine.
    #[must_use]
    pub fn local() -> Self {
        Self::below("/")
    }

    /// The bus that `sys` in this directory describes.
    pub fn below(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    fn bus_file(&self, name: &str) -> PathBuf {
        self.root.join("sys/bus/pci").join(name)
    }

    fn function_dir(&self, address: HostPciAddress) -> PathBuf {
        self.bus_file("devices").join(address.to_string())
    }

    /// Lists all functions, sorted by address. A machine without PCI has none.
    ///
    /// # Errors
    /// `Io` if a function cannot be read. Without it, its IOMMU group would look smaller.
    pub fn scan(&self) -> Result<Vec<HostFunction>, HvError> {
        let devices = self.bus_file("devices");
        let names = list_names(&devices).map_err(io_error("list", &devices))?;
        let mut functions = Vec::new();
        for address in names.iter().filter_map(|name| name.parse().ok()) {
            let dir = self.function_dir(address);
            functions.push(read_function(&dir, address).map_err(io_error("read", &dir))?);
        }
        functions.sort_by_key(|function| function.address);
        Ok(functions)
    }

    /// Whether the module `vfio-pci` is loaded.
    #[must_use]
    pub fn has_vfio_driver(&self) -> bool {
        self.bus_file("drivers").join(VFIO_DRIVER).exists()
    }

    /// Whether a process has the function's IOMMU group open. The kernel allows only one.
    pub(crate) fn is_open(&self, function: &HostFunction) -> bool {
        function.iommu_group.is_some_and(|group| {
            let opened = std::fs::File::open(self.root.join(format!("dev/vfio/{group}")));
            opened.is_err_and(|error| error.kind() == ErrorKind::ResourceBusy)
        })
    }

    /// Binds the device to VFIO and resets it. It stays bound when its guest has stopped, so that
    /// no driver of the node meets what a guest has left in it.
    pub(crate) fn prepare_for_guest(&self, device: &PciDevice) -> Result<(), HvError> {
        device.addresses().try_for_each(|address| self.bind_to_vfio(address))?;
        for address in device.addresses() {
            // VFIO resets it too, but ignores a failure. Without this file, VFIO resets the bus.
            let reset = self.function_dir(address).join("reset");
            if reset.exists() {
                write(&reset, "1")?;
            }
        }
        Ok(())
    }

    fn bind_to_vfio(&self, address: HostPciAddress) -> Result<(), HvError> {
        let dir = self.function_dir(address);
        let driver = || link_name(&dir.join("driver"));
        if driver().as_deref() == Some(VFIO_DRIVER) {
            return Ok(());
        }
        // Unlike `new_id`, this does not affect other cards of the same model.
        write(&dir.join("driver_override"), VFIO_DRIVER)?;
        if driver().is_some() {
            write(&dir.join("driver/unbind"), &address.to_string())?;
        }
        write(&self.bus_file("drivers").join(VFIO_DRIVER).join("bind"), &address.to_string())
    }
}

fn write(path: &Path, text: &str) -> Result<(), HvError> {
    std::fs::write(path, text).map_err(io_error("write", path))
}

/// The sorted names in a directory; none if it does not exist.
fn list_names(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// The last component of a link's target.
fn link_name(link: &Path) -> Option<String> {
    Some(std::fs::read_link(link).ok()?.file_name()?.to_str()?.to_owned())
}

fn read_hex<T: TryFrom<u32>>(path: &Path) -> io::Result<T> {
    let text = std::fs::read_to_string(path)?;
    let number = u32::from_str_radix(text.trim().trim_start_matches("0x"), 16).ok();
    number.and_then(|number| number.try_into().ok()).ok_or_else(|| ErrorKind::InvalidData.into())
}

/// Whether a file exists and contains a number other than 0.
fn is_set(path: &Path) -> bool {
    std::fs::read_to_string(path).is_ok_and(|text| text.trim() != "0")
}

fn read_function(dir: &Path, address: HostPciAddress) -> io::Result<HostFunction> {
    let interfaces = list_names(&dir.join("net"))?;
    let mut is_interface_up = false;
    let mut is_interface_enslaved = false;
    for interface in interfaces.iter().map(|name| dir.join("net").join(name)) {
        is_interface_up |= read_hex::<u32>(&interface.join("flags"))? & INTERFACE_UP != 0;
        is_interface_enslaved |= interface.join("master").is_symlink();
    }
    let parent = dir.canonicalize()?;
    let parent = parent.parent().and_then(Path::file_name).and_then(|name| name.to_str());
    let mut function = HostFunction {
        address,
        ids: PciIds {
            vendor: read_hex(&dir.join("vendor"))?,
            device: read_hex(&dir.join("device"))?,
            subsystem_vendor: read_hex(&dir.join("subsystem_vendor"))?,
            subsystem_device: read_hex(&dir.join("subsystem_device"))?,
        },
        class: read_hex(&dir.join("class"))?,
        driver: link_name(&dir.join("driver")),
        iommu_group: link_name(&dir.join("iommu_group")).and_then(|group| group.parse().ok()),
        interface: interfaces.into_iter().next(),
        is_interface_up,
        virtual_function: read_origin(dir, address)?,
        has_reset: dir.join("reset").exists(),
        is_behind_bridge: parent.is_some_and(|name| name.parse::<HostPciAddress>().is_ok()),
        host_use: None,
        guest: None,
    };
    function.host_use = match function.driver.as_deref() {
        _ if is_set(&dir.join("sriov_numvfs")) => Some(HostUse::VirtualFunctions),
        Some(VFIO_DRIVER | STUB_DRIVER) => None,
        // The firmware's frame buffer needs no driver.
        None => is_set(&dir.join("boot_vga")).then_some(HostUse::Console),
        // An interface in another network namespace is not listed. RDMA needs none that is up.
        Some(_) if function.interface.is_none() || !function.is_network_card() => {
            Some(HostUse::Driver)
        }
        Some(_) if is_interface_up || is_interface_enslaved => Some(HostUse::Interface),
        Some(_) if dir.join("infiniband").exists() && function.virtual_function.is_none() => {
            Some(HostUse::Driver)
        }
        Some(_) => None,
    };
    Ok(function)
}

/// Says where a virtual function comes from; `None` for any other function.
fn read_origin(dir: &Path, address: HostPciAddress) -> io::Result<Option<VirtualFunction>> {
    let card = dir.join("physfn");
    let Some(physical_function) = link_name(&card).and_then(|name| name.parse().ok()) else {
        return Ok(None);
    };
    let own_name = Some(address.to_string());
    let index = list_names(&card)?.into_iter().find_map(|name| {
        let index = name.strip_prefix("virtfn")?.parse().ok()?;
        (link_name(&card.join(&name)) == own_name).then_some(index)
    });
    let index = index.ok_or(ErrorKind::NotFound)?;
    Ok(Some(VirtualFunction { physical_function, index }))
}
