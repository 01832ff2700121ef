//! Compares a network with its description.

use gantry_api as api;
use gantry_model::config::{Address, AddressRange, Network, NicParams, OrNone, Subnet};
use gantry_model::names::{NetworkName, ProjectName, RuleSetName};
use gantry_model::objects::ObjectRef;
use gantry_model::opcodes::{NetworkDisconnect, OpRequest};
use gantry_model::workflows::{ApplyStage, ChangeAction};

use super::{Cluster, Findings, check_fixed, joined, or_empty};
use crate::requests::networks;
use crate::{InputError, parse, parse_list, parse_optional};

pub(super) fn compare(
    cluster: &Cluster<'_>,
    wanted: &api::NewNetwork,
) -> Result<Findings, InputError> {
    let name: NetworkName = parse("/name", &wanted.name)?;
    let object = ObjectRef::Network(name.clone());
    let Some(network) = cluster.configuration.networks.iter().find(|network| network.name == name)
    else {
        let mut findings = Findings::new(object, ChangeAction::Create);
        findings.details.extend(wanted.subnet.iter().chain(&wanted.subnet6).cloned());
        findings.add_job(ApplyStage::Networks, networks::create(wanted)?);
        return Ok(findings);
    };
    check_identity(wanted, network)?;
    let mut findings = Findings::new(object, ChangeAction::Update);
    let patch = compare_values(wanted, network, &mut findings)?;
    let mut ops = networks::update(name, patch)?;
    if let Some(connections) = &wanted.connections {
        ops.extend(compare_connections(cluster, connections, network, &mut findings)?);
    }
    findings.add_job(ApplyStage::Networks, ops);
    Ok(findings)
}

fn check_identity(wanted: &api::NewNetwork, network: &Network) -> Result<(), InputError> {
    let advice = "create another network";
    check_fixed("is_private", Some(network.private.is_some()), Some(wanted.is_private), advice)?;
    check_fixed(
        "subnet",
        network.subnet,
        parse_optional("/subnet", wanted.subnet.as_ref())?,
        advice,
    )?;
    let owner = network.private.as_ref().and_then(|private| private.project.clone());
    let project: Option<ProjectName> = parse_optional("/project", wanted.project.as_ref())?;
    check_fixed("project", owner, project, advice)?;
    if wanted.is_private && wanted.connections.is_some() {
        return Err(InputError::new("/connections", "a private network reaches all groups"));
    }
    Ok(())
}

fn compare_values(
    wanted: &api::NewNetwork,
    network: &Network,
    findings: &mut Findings,
) -> Result<api::NetworkPatch, InputError> {
    let mut patch = api::NetworkPatch::default();
    for (field, old, text, patched) in [
        ("gateway", network.gateway, &wanted.gateway, &mut patch.gateway),
        ("gateway6", network.gateway6, &wanted.gateway6, &mut patch.gateway6),
    ] {
        let new: Option<OrNone<Address>> = parse_optional(&format!("/{field}"), text.as_ref())?;
        if new.is_some_and(|new| findings.differs(field, OrNone(old), new)) {
            patched.clone_from(text);
        }
    }
    let subnet6: Option<OrNone<Subnet>> = parse_optional("/subnet6", wanted.subnet6.as_ref())?;
    if subnet6.is_some_and(|new| findings.differs("subnet6", OrNone(network.subnet6), new)) {
        patch.subnet6.clone_from(&wanted.subnet6);
    }
    let options = &network.options;
    if let Some(texts) = &wanted.name_servers {
        let new: Vec<Address> = parse_list("/name_servers", texts)?;
        if findings.differs("name_servers", joined(&options.name_servers), joined(new)) {
            patch.name_servers = Some(texts.clone());
        }
    }
    patch.search_domains = (wanted.search_domains.clone()).filter(|new| {
        findings.differs("search_domains", joined(&options.search_domains), joined(new))
    });
    patch.mtu = wanted.mtu.filter(|new| {
        findings.differs("mtu", or_empty(options.mtu), or_empty(Some(new).filter(|mtu| **mtu > 0)))
    });
    if let Some(texts) = &wanted.rule_sets {
        let new: Vec<RuleSetName> = parse_list("/rule_sets", texts)?;
        if findings.differs("rule_sets", joined(&network.rule_sets), joined(new)) {
            patch.rule_sets = Some(texts.clone());
        }
    }
    // Reservations are only added, because Gantry reserves the addresses of the nodes here too.
    let ranges: Vec<AddressRange> = parse_list("/reserved", &wanted.reserved)?;
    for range in ranges {
        if !network.reserved.ranges().iter().any(|reserved| reserved.covers(range)) {
            findings.details.push(format!("reserve {range}"));
            patch.add_reserved.push(range.to_string());
        }
    }
    Ok(patch)
}

fn compare_connections(
    cluster: &Cluster<'_>,
    wanted: &[api::Connection],
    network: &Network,
    findings: &mut Findings,
) -> Result<Vec<OpRequest>, InputError> {
    let describe =
        |link: &NicParams| format!("{} {} {}", link.mode, link.link, link.vlan).trim().to_owned();
    let groups = cluster.configuration.groups.iter();
    let mut unlisted: Vec<_> = groups
        .filter_map(|group| Some((&group.name, group.networks.get(&network.uuid)?)))
        .collect();
    let mut ops = Vec::new();
    for (index, connection) in wanted.iter().enumerate() {
        let op = networks::parse_connection(&network.name, connection);
        let op = op.map_err(|error| error.below(&format!("/connections/{index}")))?;
        let old = unlisted.extract_if(.., |(group, _)| **group == op.group_name).next();
        let new = NicParams {
            mode: op.network_mode,
            link: op.network_link.clone(),
            vlan: op.network_vlan.clone(),
        };
        let field = format!("connection to group {}", op.group_name);
        if findings.differs(&field, or_empty(old.map(|(_, link)| describe(link))), describe(&new)) {
            ops.push(op.into());
        }
    }
    for (group, _) in unlisted {
        findings.details.push(format!("disconnect group {group}"));
        let network_name = network.name.clone();
        ops.push(NetworkDisconnect { group_name: group.clone(), network_name }.into());
    }
    Ok(ops)
}
