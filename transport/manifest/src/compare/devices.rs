//! Compares the disks and interfaces of an instance with their descriptions.
//!
//! The order of a list does not matter. A device that may be removed is always used for a
//! description that has no other, so a disk is never removed in favour of a new one.

use gantry_api as api;
use gantry_model::config::firewall::AntiSpoof;
use gantry_model::config::{Disk, Instance, MacAddress, Nic};
use gantry_model::names::NetworkName;
use gantry_model::opcodes::{DiskValues, InstanceSetParams, IpChoice, NicRequest, OpRequest};
use gantry_model::units::MiB;
use gantry_model::workflows::ManifestId;
use uuid::Uuid;

use super::{Cluster, Findings, joined, or_empty};
use crate::InputError;
use crate::requests::devices::{
    add_disk, addition, grow_disk, modification, nic_request, parse_nic, removal,
};

/// The largest unit to which a storage rounds the size of a disk up, in MiB.
const ROUNDING_MAX: u64 = 256;

/// Which devices belong to a description even if it does not list them. With `true`, they are then
/// removed.
#[derive(Clone, Copy)]
pub(super) enum Removable<'a> {
    CreatedBy(&'a ManifestId, bool),
    Any(bool),
}

struct Devices<'a> {
    cluster: &'a Cluster<'a>,
    instance: &'a Instance,
    removable: Removable<'a>,
    findings: &'a mut Findings,
    growths: Vec<OpRequest>,
    op: InstanceSetParams,
}

pub(super) fn compare(
    cluster: &Cluster<'_>,
    wanted: &api::NewInstance,
    instance: &Instance,
    removable: Removable<'_>,
    findings: &mut Findings,
) -> Result<Vec<OpRequest>, InputError> {
    let op = InstanceSetParams::new(instance.name.clone());
    let mut devices = Devices { cluster, instance, removable, findings, growths: Vec::new(), op };
    if let Some(disks) = &wanted.disks {
        devices.compare_disks(disks)?;
    }
    if let Some(interfaces) = &wanted.interfaces {
        devices.compare_interfaces(interfaces)?;
    }
    // A growth names its disk by the index, which a removal would change.
    let Devices { growths: mut ops, op, .. } = devices;
    ops.extend((!op.changes_nothing()).then(|| op.into()));
    Ok(ops)
}

type Rule<'a, W, D> = &'a dyn Fn(&W, &D) -> bool;

/// Gives each description a device by the first rule that finds one, and returns the other devices.
fn pair<'d, W, D>(
    wanted: &[W],
    mut devices: Vec<&'d D>,
    rules: &[Rule<'_, W, D>],
) -> (Vec<Option<&'d D>>, Vec<&'d D>) {
    let mut paired = vec![None; wanted.len()];
    for matches in rules {
        for (description, device) in wanted.iter().zip(&mut paired) {
            if device.is_none() {
                let index = devices.iter().position(|device| matches(description, device));
                *device = index.map(|index| devices.remove(index));
            }
        }
    }
    (paired, devices)
}

impl Devices<'_> {
    fn owns(&self, device: Uuid) -> bool {
        let Removable::CreatedBy(manifest, _) = self.removable else { return true };
        let provenance = self.cluster.configuration.provenance.get(&self.findings.object);
        provenance
            .is_some_and(|known| known.manifest == *manifest && known.devices.contains(&device))
    }

    /// Whether a device that is not listed is removed. Either way, this is reported.
    fn removes(&mut self, device: Uuid, label: &str) -> bool {
        let (Removable::CreatedBy(_, prunes) | Removable::Any(prunes)) = self.removable;
        let owns = self.owns(device);
        if owns && prunes {
            self.findings.details.push(format!("delete {label}"));
            return true;
        }
        self.findings.has_leftovers |= owns;
        let reason = if owns { "pruning would delete it" } else { "the file did not create it" };
        let object = &self.findings.object;
        self.findings.notes.push(format!("{label} of {object} is not in the file; {reason}"));
        false
    }

    fn compare_disks(&mut self, wanted: &[api::NewDisk]) -> Result<(), InputError> {
        let disks = self.instance.disks.iter().filter(|disk| !disk.is_firmware()).collect();
        let (paired, unlisted) = pair::<api::NewDisk, Disk>(
            wanted,
            disks,
            &[
                &|new, disk| new.name.is_some() && new.name == disk.name,
                &|new, disk| new.name.is_none() && has_size(disk, new),
                &|new, disk| new.name.is_none() && disk.name.is_none(),
                &|new, disk| {
                    new.name.is_none() || disk.name.is_none() || self.owns(disk.stable_id().0)
                },
            ],
        );
        for (index, (new, disk)) in wanted.iter().zip(paired).enumerate() {
            let compared = match disk {
                Some(disk) => self.compare_disk(new, disk),
                None => add_disk(new.clone()).map(|change| {
                    let label =
                        new.name.as_ref().map_or("a disk".into(), |name| format!("disk {name}"));
                    let size = MiB(new.size_mib.into());
                    self.findings.details.push(format!("add {label} of {size}"));
                    self.op.disks.push(change);
                }),
            };
            compared.map_err(|error| error.below(&format!("/disks/{index}")))?;
        }
        for disk in unlisted {
            if self.removes(disk.stable_id().0, &format!("{} ({})", label_of(disk), disk.size)) {
                self.op.disks.push(removal(disk.uuid.0));
                self.op.use_bin = Some(true);
                self.findings.details.push(self.cluster.describe_deletion());
            }
        }
        Ok(())
    }

    fn compare_disk(&mut self, new: &api::NewDisk, disk: &Disk) -> Result<(), InputError> {
        let label = label_of(disk);
        let size = MiB(new.size_mib.into());
        if size > disk.size {
            self.findings.differs(&label, disk.size, size);
            self.growths.push(grow_disk(self.instance.name.clone(), disk.index, disk.uuid, size));
        } else if !has_size(disk, new) {
            let problem = format!("{label} has {} MiB, and a disk cannot shrink", disk.size.0);
            return Err(InputError::new("/size_mib", problem));
        }
        if let Some(name) = &new.name
            && self.findings.differs(
                &format!("name of {label}"),
                &or_empty(disk.name.as_ref()),
                name,
            )
        {
            let values = DiskValues { name: new.name.clone(), ..DiskValues::default() };
            self.op.disks.push(modification(disk.uuid.0, values));
        }
        Ok(())
    }

    fn compare_interfaces(&mut self, wanted: &[api::NewInterface]) -> Result<(), InputError> {
        let below = |index| move |error: InputError| error.below(&format!("/interfaces/{index}"));
        let mut requests = Vec::new();
        for (index, new) in wanted.iter().enumerate() {
            requests.push(parse_nic(new.clone()).map_err(below(index))?);
        }
        let in_network =
            |new: &NicRequest, nic: &Nic| new.requested_network() == self.network_of(nic);
        let (paired, unlisted) = pair::<NicRequest, Nic>(
            &requests,
            self.instance.nics.iter().collect(),
            &[
                &|new, nic| new.name.is_some() && new.name == nic.name,
                &|new, nic| requested_mac(new) == Some(nic.mac),
                &|new, nic| in_network(new, nic) && new.ip == nic.ip.map(IpChoice::Address),
                &in_network,
                &|new, nic| new.network.is_none() || self.owns(nic.uuid.0),
            ],
        );
        for nic in unlisted {
            if self.removes(nic.uuid.0, &format!("interface {}", nic.mac)) {
                self.op.nics.push(removal(nic.uuid.0));
            }
        }
        for (index, (new, nic)) in wanted.iter().zip(paired).enumerate() {
            let complete =
                || nic_request(new.clone(), &self.cluster.defaults).map_err(below(index));
            let Some(nic) = nic else {
                self.op.nics.push(addition(complete()?));
                let place = new.network.as_ref().or(new.link.as_ref());
                let place = place.map(|name| format!(" in {name}")).unwrap_or_default();
                self.findings.details.push(format!("add an interface{place}"));
                continue;
            };
            let mut request = requests[index].clone();
            if request.network.is_some() && request.requested_network() != self.network_of(nic) {
                request = complete()?;
            }
            let values = self.without_current_values(request, nic);
            if values != NicRequest::default() {
                self.op.nics.push(modification(nic.uuid.0, values));
            }
        }
        Ok(())
    }

    fn network_of(&self, nic: &Nic) -> Option<&NetworkName> {
        let mut networks = self.cluster.configuration.networks.iter();
        networks.find(|network| Some(network.uuid) == nic.network).map(|network| &network.name)
    }

    /// Leaves only those values in a request that the interface does not have.
    fn without_current_values(&mut self, mut new: NicRequest, nic: &Nic) -> NicRequest {
        let old_network = or_empty(self.network_of(nic));
        let new_network = or_empty(new.requested_network());
        let mac = requested_mac(&new);
        let defaults = &self.cluster.configuration.cluster.nicparams;
        let mut keeps = |field: &str, old: String, new: String| {
            old == new
                || !self.findings.differs(&format!("{field} of interface {}", nic.mac), old, new)
        };
        new.network.take_if(|_| keeps("network", old_network, new_network));
        let stays = new.network.is_none();
        for (field, choice, old) in [("ip", &mut new.ip, nic.ip), ("ip6", &mut new.ip6, nic.ip6)] {
            choice.take_if(|choice| match *choice {
                IpChoice::Pool | IpChoice::Auto if stays && old.is_some() => true,
                IpChoice::None => keeps(field, or_empty(old), String::new()),
                other => keeps(field, or_empty(old), other.to_string()) && stays,
            });
        }
        new.mac.take_if(|text| match mac {
            Some(mac) => keeps("mac", nic.mac.to_string(), mac.to_string()),
            None => {
                ["auto", "generate"].contains(&text.as_str())
                    || keeps("mac", nic.mac.to_string(), text.clone())
            }
        });
        new.name
            .take_if(|name| keeps("name", nic.name.clone().unwrap_or("none".into()), name.clone()));
        let link = nic.nicparams.link.as_ref().unwrap_or(&defaults.link);
        new.link.take_if(|new| keeps("link", link.clone(), new.clone()));
        let vlan = nic.nicparams.vlan.as_ref().unwrap_or(&defaults.vlan);
        new.vlan.take_if(|new| keeps("vlan", vlan.clone(), new.clone()));
        let antispoof = nic.firewall.antispoof.unwrap_or(AntiSpoof::Off);
        new.antispoof.take_if(|new| keeps("antispoof", antispoof.to_string(), new.to_string()));
        new.firewall
            .take_if(|new| keeps("rule_sets", joined(&nic.firewall.rule_sets), joined(&new.0)));
        new
    }
}

fn requested_mac(request: &NicRequest) -> Option<MacAddress> {
    request.mac.as_ref()?.parse().ok()
}

fn label_of(disk: &Disk) -> String {
    format!("disk {}", disk.name.clone().unwrap_or_else(|| disk.index.to_string()))
}

/// Whether a disk is as large as its storage makes one of the described size.
fn has_size(disk: &Disk, new: &api::NewDisk) -> bool {
    let unit_max = if disk.template().is_file_based() { 1 } else { ROUNDING_MAX };
    let units = (0..=unit_max.ilog2()).map(|exponent| 1 << exponent);
    units.into_iter().any(|unit| u64::from(new.size_mib).next_multiple_of(unit) == disk.size.0)
}
