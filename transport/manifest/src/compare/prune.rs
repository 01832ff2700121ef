//! Finds what a manifest has created and no longer describes.

use std::collections::BTreeSet;

use gantry_api as api;
use gantry_model::accounts::AccountChange;
use gantry_model::names::NetworkName;
use gantry_model::objects::ObjectRef;
use gantry_model::opcodes::{
    FirewallRemove, ImageRemove, NetworkDisconnect, NetworkRemove, OpRequest, Precondition,
};
use gantry_model::workflows::{ApplyStage, ChangeAction, Work};

use super::{Cluster, Comparison, Findings, Options};
use crate::requests;

pub(super) fn add_deletions(
    cluster: &Cluster<'_>,
    described: &BTreeSet<ObjectRef>,
    options: &Options,
    comparison: &mut Comparison,
) {
    for (object, provenance) in &cluster.configuration.provenance {
        if !provenance.is_whole
            || provenance.manifest != comparison.manifest
            || described.contains(object)
        {
            continue;
        }
        let mut findings = Findings::new(object.clone(), ChangeAction::Delete);
        let what = match object {
            ObjectRef::Repository(_) => format!("the schedule of {object}"),
            _ => object.to_string(),
        };
        if options.prune {
            findings.work.extend(deletion(cluster, object, &mut findings.details));
        } else {
            findings
                .notes
                .push(format!("{what} is no longer in the file; pruning would delete it"));
            findings.has_leftovers = true;
        }
        comparison.add(cluster, findings, String::new());
    }
}

fn deletion(
    cluster: &Cluster<'_>,
    object: &ObjectRef,
    details: &mut Vec<String>,
) -> Option<(ApplyStage, Work)> {
    let last = |op: OpRequest| (ApplyStage::DeletedIndependent, Work::Job(vec![op]));
    Some(match object.clone() {
        ObjectRef::Instance(name) => {
            let uuid = cluster.instances.get(name.as_str())?.uuid;
            details.push(cluster.describe_deletion());
            let mut op = OpRequest::from(requests::instances::delete(name.clone(), true));
            op.common.expected.push(Precondition::Instance { name, uuid });
            (ApplyStage::DeletedInstances, Work::Job(vec![op]))
        }
        ObjectRef::Network(name) => {
            (ApplyStage::DeletedNetworks, Work::Job(delete_network(cluster, name)?))
        }
        ObjectRef::RuleSet(name) => last(FirewallRemove { name }.into()),
        ObjectRef::Image(image_name) => last(ImageRemove { image_name }.into()),
        ObjectRef::Repository(name) => {
            details.push("only its schedule; the backups stay".to_owned());
            let patch =
                api::RepositoryPatch { schedule: Some("none".into()), ..Default::default() };
            last(requests::repositories::update(name, patch).into())
        }
        ObjectRef::Project(name) => (
            ApplyStage::DeletedIndependent,
            Work::Accounts(vec![AccountChange::RemoveProject(name)]),
        ),
        _ => return None,
    })
}

fn delete_network(cluster: &Cluster<'_>, name: NetworkName) -> Option<Vec<OpRequest>> {
    let network = cluster.configuration.networks.iter().find(|network| network.name == name)?;
    let groups = cluster.configuration.groups.iter();
    let connected = groups
        .filter(|group| network.private.is_none() && group.networks.contains_key(&network.uuid));
    let mut ops: Vec<OpRequest> = connected
        .map(|group| {
            NetworkDisconnect { group_name: group.name.clone(), network_name: name.clone() }.into()
        })
        .collect();
    ops.push(NetworkRemove { network_name: name }.into());
    Some(ops)
}
