//! Connects the interfaces of an imported machine to the bridges and networks of the cluster.

use std::collections::BTreeSet;

use gantry_model::config::exports::Section;
use gantry_model::names::NetworkName;

use crate::error::ConvertError;
use crate::machine::Machine;

/// A longer list of VLANs is only counted. A trunk may have all 4094.
const VLANS_SHOWN_BYTES_MAX: usize = 40;

/// What interfaces are connected to instead of a bridge or network of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Connection {
    /// A bridge of the nodes.
    Bridge(String),
    /// A network of the cluster.
    Network(NetworkName),
}

#[derive(Debug, thiserror::Error)]
enum MappingError {
    #[error("no interface is on {name:?}; the source has {known:?}")]
    Unused { name: String, known: BTreeSet<String> },
    #[error(
        "interface {index} has the VLANs {vlan:?} of {name:?}, and a network brings its own; map \
         \"{name}{vlan}\" instead"
    )]
    Vlan { index: usize, name: String, vlan: String },
}

impl Connection {
    fn option(&self) -> &'static str {
        match self {
            Self::Bridge(_) => "--bridge",
            Self::Network(_) => "--network",
        }
    }
}

/// Applies the mappings, and reports where each interface ends up. A name such as `vmbr0.20`
/// selects one VLAN of a bridge, and replaces that VLAN too.
pub(super) fn connect(
    mappings: &[(String, Connection)],
    machine: &mut Machine,
) -> Result<(), ConvertError> {
    let mut known = BTreeSet::new();
    for (index, nic) in machine.nics.iter_mut().enumerate() {
        let name = machine.networks.get(&index).or(nic.get("link")).cloned().unwrap_or_default();
        let vlan = nic.get("vlan").cloned().unwrap_or_default();
        let with_vlan = format!("{name}{vlan}");
        known.extend([name.clone(), with_vlan.clone()]);
        let find = |wanted: &str| mappings.iter().rfind(|(from, _)| from == wanted);
        let mapping = find(&with_vlan).or_else(|| find(&name));
        match mapping {
            Some((from, Connection::Bridge(bridge))) => {
                if *from == with_vlan {
                    nic.remove("vlan");
                }
                nic.insert("link".to_owned(), bridge.clone());
                if nic.get("mode").is_none_or(|mode| mode != "openvswitch") {
                    nic.insert("mode".to_owned(), "bridged".to_owned());
                }
            }
            Some((from, Connection::Network(network))) if *from == with_vlan => {
                nic.retain(|key, _| !["mode", "link", "vlan"].contains(&key.as_str()));
                nic.insert("network".to_owned(), network.to_string());
            }
            Some((_, connection)) => {
                let problem = MappingError::Vlan { index, name, vlan };
                return Err(ConvertError::usage(connection.option(), problem));
            }
            None => {}
        }
        let setting = format!("interface {index}");
        if mapping.is_some() || machine.networks.contains_key(&index) {
            machine.report.change(&setting, format!("from {name:?} to {}", describe(nic)));
        } else {
            machine.report.keep(&setting, describe(nic));
        }
    }
    known.remove("");
    match mappings.iter().find(|(from, _)| !known.contains(from)) {
        Some((name, connection)) => {
            let problem = MappingError::Unused { name: name.clone(), known };
            Err(ConvertError::usage(connection.option(), problem))
        }
        None => Ok(()),
    }
}

fn describe(nic: &Section) -> String {
    let place = match (nic.get("network"), nic.get("link"), nic.get("mode")) {
        (Some(network), ..) => format!("network {network}"),
        (None, Some(link), _) => format!("bridge {link}"),
        (None, None, Some(mode)) if mode == "user" => "QEMU's own NAT".to_owned(),
        (None, None, _) => "the cluster's default link".to_owned(),
    };
    match nic.get("vlan") {
        Some(vlan) if vlan.len() > VLANS_SHOWN_BYTES_MAX => {
            format!("{place}, {} VLANs", vlan.matches(['.', ':']).count())
        }
        Some(vlan) => format!("{place}, VLAN {}", vlan.trim_start_matches('.')),
        None => place,
    }
}
