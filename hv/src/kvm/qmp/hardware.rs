//! QMP commands that show what a guest has, and where its display listens.

use serde::{Deserialize, Serialize};

use super::commands;
use super::machine::QomGet;

commands! {
    "display-update": DisplayUpdate;
    "qom-get": QomGetFeatures<'_> => Vec<FeatureWord>;
    "query-kvm": QueryKvm => Switch;
    "query-pci": QueryPci => Vec<PciInfo>;
    "query-vnc": QueryVnc => Switch;
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub(crate) enum DisplayUpdate {
    Vnc { addresses: Vec<SocketAddress> },
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub(crate) enum SocketAddress {
    Inet { host: String, port: String },
    Unix { path: String },
}

/// Reads a CPU's property `feature-words`.
#[derive(Serialize)]
pub(crate) struct QomGetFeatures<'a>(pub(crate) QomGet<'a>);

#[derive(Serialize)]
pub(crate) struct QueryKvm;

#[derive(Serialize)]
pub(crate) struct QueryPci;

#[derive(Serialize)]
pub(crate) struct QueryVnc;

#[derive(Deserialize)]
pub(crate) struct Switch {
    pub(crate) enabled: bool,
}

/// One register of a CPUID leaf.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct FeatureWord {
    cpuid_input_eax: u64,
    cpuid_input_ecx: Option<u64>,
    cpuid_register: String,
    pub(crate) features: u64,
}

impl FeatureWord {
    /// Whether it is the same register, and has all features of `other`.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        self.cpuid_input_eax == other.cpuid_input_eax
            && self.cpuid_input_ecx == other.cpuid_input_ecx
            && self.cpuid_register == other.cpuid_register
            && self.features & other.features == other.features
    }
}

#[derive(PartialEq, Eq, Deserialize)]
pub(crate) struct PciInfo {
    devices: std::collections::BTreeSet<PciDeviceInfo>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct PciDeviceInfo {
    slot: u8,
    function: u8,
    id: PciDeviceId,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct PciDeviceId {
    vendor: u16,
    device: u16,
}
