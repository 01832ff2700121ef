//! Connects the host side of a guest's NIC to its network.
//!
//! Each [`NicMode`] has a folder with its [`NetworkBackend`], and a line in [`backend`]. What the
//! rest of Gantry may know about a mode is in its `ModeFeatures`.

mod bridged;
#[cfg(any(test, feature = "testing"))]
pub mod conformance;
mod contract;
mod kvm_only;
mod links;
mod openvswitch;
pub mod private;
mod routed;
mod setup;
mod shaping;

use gantry_model::config::NicMode;

pub(crate) use self::bridged::tag_uplinks;
pub use self::contract::{NetworkBackend, Port};
pub(crate) use self::links::{
    IP_PROGRAMS, NETWORK_TIMEOUT, check_mtu, find_program, netlink_error, network_command_error,
    parse_vlans, reject_vlans,
};
pub(crate) use self::setup::{NicSetup, script_environment};

/// Returns the backend of a mode.
#[must_use]
pub fn backend(mode: NicMode) -> &'static dyn NetworkBackend {
    match mode {
        NicMode::Bridged => &bridged::Bridged,
        NicMode::Routed => &routed::Routed,
        NicMode::Openvswitch => &openvswitch::OpenVswitch,
        NicMode::Private => &private::Private,
        NicMode::User | NicMode::Sriov => &kvm_only::KvmOnly,
    }
}
