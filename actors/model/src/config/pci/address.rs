//! The addresses and ids of PCI functions, in the notation of `lspci`.

use std::fmt;
use std::str::FromStr;

use crate::names::NodeName;
use crate::text::as_text;

/// A text that does not have the expected form.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not {expected}")]
pub struct PciSyntaxError {
    text: String,
    expected: &'static str,
}

impl PciSyntaxError {
    fn new(text: &str, expected: &'static str) -> Self {
        Self { text: text.chars().take(80).collect(), expected }
    }
}

/// Where a function is on a node: `0000:03:00.0`. The domain may be left out if it is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPciAddress {
    /// Intel's VMD uses domains above 0xffff.
    pub domain: u32,
    pub bus: u8,
    /// From 0 to 31.
    pub slot: u8,
    /// From 0 to 7.
    pub function: u8,
}

impl HostPciAddress {
    #[must_use]
    pub fn is_on_bus_of(self, other: Self) -> bool {
        (self.domain, self.bus) == (other.domain, other.bus)
    }

    #[must_use]
    pub fn is_in_slot_of(self, other: Self) -> bool {
        self.is_on_bus_of(other) && self.slot == other.slot
    }
}

fn parse_hex<T: TryFrom<u32>>(digits: &str) -> Option<T> {
    let number = u32::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))?;
    number.try_into().ok()
}

impl FromStr for HostPciAddress {
    type Err = PciSyntaxError;

    fn from_str(text: &str) -> Result<Self, PciSyntaxError> {
        let parse = || {
            let (rest, function) = text.split_once('.')?;
            let (rest, slot) = rest.rsplit_once(':')?;
            let (domain, bus) = rest.split_once(':').unwrap_or(("0", rest));
            Some(Self {
                domain: parse_hex(domain)?,
                bus: parse_hex(bus)?,
                slot: parse_hex(slot).filter(|slot| *slot < 32)?,
                function: parse_hex(function).filter(|function| *function < 8)?,
            })
        };
        parse().ok_or_else(|| PciSyntaxError::new(text, "a PCI address such as 0000:03:00.0"))
    }
}

impl fmt::Display for HostPciAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { domain, bus, slot, function } = self;
        f.pad(&format!("{domain:04x}:{bus:02x}:{slot:02x}.{function}"))
    }
}

/// What a function is: `10de:2684/1043:889d` names the chip, and then the card that it is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PciIds {
    pub vendor: u16,
    pub device: u16,
    pub subsystem_vendor: u16,
    pub subsystem_device: u16,
}

impl FromStr for PciIds {
    type Err = PciSyntaxError;

    fn from_str(text: &str) -> Result<Self, PciSyntaxError> {
        let parse_pair = |pair: &str| {
            let (first, second) = pair.split_once(':')?;
            parse_hex(first).zip(parse_hex(second))
        };
        let parse = || {
            let (chip, card) = text.split_once('/')?;
            let (vendor, device) = parse_pair(chip)?;
            let (subsystem_vendor, subsystem_device) = parse_pair(card)?;
            Some(Self { vendor, device, subsystem_vendor, subsystem_device })
        };
        parse().ok_or_else(|| PciSyntaxError::new(text, "PCI ids such as 10de:2684/1043:889d"))
    }
}

impl fmt::Display for PciIds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { vendor, device, subsystem_vendor, subsystem_device } = self;
        f.pad(&format!("{vendor:04x}:{device:04x}/{subsystem_vendor:04x}:{subsystem_device:04x}"))
    }
}

/// A function of one node, as an operator names it: `node1=0000:03:00.0`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NodeDevice {
    pub node: NodeName,
    pub address: HostPciAddress,
}

impl FromStr for NodeDevice {
    type Err = PciSyntaxError;

    fn from_str(text: &str) -> Result<Self, PciSyntaxError> {
        let invalid = || PciSyntaxError::new(text, "NODE=ADDRESS, such as node1=0000:03:00.0");
        let (node, address) = text.split_once('=').ok_or_else(invalid)?;
        Ok(Self { node: node.parse().map_err(|_| invalid())?, address: address.parse()? })
    }
}

impl fmt::Display for NodeDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.node, self.address)
    }
}

as_text!(HostPciAddress, PciIds, NodeDevice);
