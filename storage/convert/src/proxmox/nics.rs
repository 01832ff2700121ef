//! The network interfaces of a Proxmox guest.

use std::collections::BTreeSet;

use gantry_model::config::MacAddress;
use gantry_model::config::exports::Section;
use gantry_model::params::NicType;

use super::board::Chipset;
use super::config::{Config, Properties, parse_number};
use super::{ProxmoxError, invalid};
use crate::layout::{Layout, LayoutNic};
use crate::machine::Machine;
use crate::settings::Settings;

/// The number of interfaces that a Proxmox guest can have.
const NETS_MAX: u8 = 32;

/// The highest value of `virtio_net_queues`.
const QUEUES_MAX: u32 = 8;

/// The variants of e1000 that become the usual one.
const E1000_VARIANTS: [&str; 2] = ["e1000-82540em", "e1000-82544gc"];

pub(super) fn read(
    config: &mut Config,
    chipset: &Chipset,
    layout: &mut Layout,
    machine: &mut Machine,
) -> Result<(), ProxmoxError> {
    let mut queues = BTreeSet::new();
    for index in 0..NETS_MAX {
        let key = format!("net{index}");
        let Some(mut nic) = config.take_properties(&key, "model") else { continue };
        // Connecting it could cause a loop, or put an address into a network twice.
        if nic.take_flag("link_down")? == Some(true) {
            machine.report.lose(&key, "it was disconnected, so it is left out");
            continue;
        }
        let (model, mac) = take_model(&mut nic, &mut machine.report)?;
        let mut fields = read_link(&mut nic)?;
        let number = layout.nics.len();
        match mac {
            Some(mac) => machine.report.keep(&key, format!("interface {number}: {model}, {mac}")),
            None => machine.report.change(&key, format!("interface {number}: {model}, a new MAC")),
        }
        fields.extend(mac.map(|mac| ("mac".to_owned(), mac.to_string())));

        let n_queues = nic.take("queues").map(|text| parse_number(&key, &text)).transpose()?;
        queues.insert((model == NicType::Paravirtual).then_some(n_queues.unwrap_or(1_u32).max(1)));
        if nic.take_flag("firewall")? == Some(true) {
            let detail = "Proxmox's rules are not read; `gantry firewall` has rule sets";
            machine.report.lose(&nic.label("firewall"), detail);
        }
        for (name, value) in nic.rest() {
            let advice = match name {
                "rate" => "; --limit-net-in and --limit-net-out set limits",
                "mtu" => "; set it in the guest, or use a network that has it",
                _ => "",
            };
            machine.report.lose(&nic.label(name), format!("{value}{advice}"));
        }
        layout.nics.push(LayoutNic { fields, model, pci: Some(chipset.nic_address(index)) });
    }
    match Vec::from_iter(&queues)[..] {
        [Some(n_queues @ 2..=QUEUES_MAX)] => {
            machine.set_kvm("virtio_net_queues", &n_queues.to_string());
            machine.report.keep("queues", n_queues.to_string());
        }
        _ if queues.iter().flatten().any(|n_queues| *n_queues > 1) => {
            let detail = format!("all interfaces need the same number, and at most {QUEUES_MAX}");
            machine.report.lose("queues", detail);
        }
        _ => {}
    }
    Ok(())
}

fn find_model(name: &str) -> Option<NicType> {
    match name {
        "virtio" => Some(NicType::Paravirtual),
        _ if E1000_VARIANTS.contains(&name) => Some(NicType::E1000),
        _ => NicType::from_name(name),
    }
}

/// Reads `MODEL=MAC`, or `model=MODEL,macaddr=MAC`.
fn take_model(
    nic: &mut Properties,
    report: &mut Settings,
) -> Result<(NicType, Option<MacAddress>), ProxmoxError> {
    let short = nic.rest().map(|(name, _)| name).find(|name| find_model(name).is_some());
    let (name, mac) = match short.map(str::to_owned) {
        Some(name) => {
            let mac = nic.take(&name);
            (name, mac)
        }
        None => (nic.take("model").unwrap_or_default(), nic.take("macaddr")),
    };
    if E1000_VARIANTS.contains(&name.as_str()) {
        report.change(&nic.key, format!("{name} becomes e1000, which has the same driver"));
    }
    let model = find_model(&name).ok_or_else(|| invalid(&nic.key, &name, "a model of a card"))?;
    let parse = |text: String| {
        text.to_ascii_lowercase()
            .parse()
            .map_err(|_| invalid(&nic.key, &text, "a unicast MAC address"))
    };
    Ok((model, mac.map(parse).transpose()?))
}

fn read_link(nic: &mut Properties) -> Result<Section, ProxmoxError> {
    let Some(bridge) = nic.take("bridge") else {
        return Ok([("mode".to_owned(), "user".to_owned())].into());
    };
    let key = nic.key.clone();
    let parse_vlan = |text: &str| {
        let vlan = text.parse::<u16>().ok().filter(|vlan| (1..=4094).contains(vlan));
        vlan.ok_or_else(|| invalid(&key, text, "a VLAN from 1 to 4094"))
    };
    let untagged = nic.take("tag").map(|text| parse_vlan(&text)).transpose()?;
    let mut tagged = BTreeSet::new();
    for range in nic.take("trunks").unwrap_or_default().split_terminator(';') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        tagged.extend(parse_vlan(first)?..=parse_vlan(last)?);
    }
    let mut vlans = untagged.map(|vlan| format!(".{vlan}")).unwrap_or_default();
    vlans.extend(
        tagged.iter().filter(|vlan| Some(**vlan) != untagged).map(|vlan| format!(":{vlan}")),
    );

    let mut fields = Section::new();
    fields.insert("mode".to_owned(), "bridged".to_owned());
    fields.insert("link".to_owned(), bridge);
    fields.extend((!vlans.is_empty()).then(|| ("vlan".to_owned(), vlans)));
    Ok(fields)
}
