//! The routes that make objects match their descriptions.

use super::{MANAGE, MANAGE_SOME, PLAN, READ_SOME, WRITE, operation};
use crate::routes::{Argument, ArgumentKind, REASON, Route, argument};
use crate::v3::manifests;

const APPLY: &[Argument] = &[
    PLAN,
    argument("prune", ArgumentKind::Flag, "Delete what this manifest has created and lacks now."),
    argument("digest", ArgumentKind::Text, "Refuse unless the changes are those of this plan."),
    argument("project", ArgumentKind::Text, "For members; the default is the instances' project."),
    REASON,
];

pub(super) fn routes() -> Vec<Route> {
    let only_instances = "Only the instances of this project. Members must give it.";
    let prune_devices = "Remove the disks and interfaces that the lists do not have.";
    vec![
        operation("apply_manifest", "POST /3/apply", MANAGE_SOME)
            .summary("Make the cluster match a manifest")
            .takes_body(manifests::apply)
            .with_arguments(APPLY),
        operation("export_manifest", "GET /3/export", READ_SOME)
            .summary("Describe the cluster as a manifest")
            .answers(manifests::export)
            .with_arguments(&[argument("project", ArgumentKind::Text, only_instances)]),
        operation("set_instance", "PUT /3/instances/{instance_name}", MANAGE)
            .summary("Make an instance match a description")
            .submits(manifests::set_instance)
            .with_arguments(&[argument("prune", ArgumentKind::Flag, prune_devices)]),
        operation("set_network", "PUT /3/networks/{network_name}", WRITE)
            .summary("Make a network match a description")
            .submits(manifests::set_network),
    ]
}
