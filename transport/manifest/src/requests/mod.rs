//! Converts between the API's types and the cluster's. Each function that can fail returns an
//! [`InputError`](crate::InputError) for the first wrong field.

#![expect(clippy::missing_errors_doc, reason = "the module says it for all of them")]

pub mod devices;
pub mod firewall;
pub mod images;
pub mod instances;
pub mod networks;
pub mod projects;
pub mod repositories;

use std::collections::BTreeMap;

use gantry_model::config::DiskTemplate;
use gantry_model::names::{NetworkName, ProjectName};
use gantry_model::opcodes::{OpRequest, TagsDel, TagsSet};
use gantry_model::tags::TagObject;

/// What decides the values that a description of an instance leaves out. It only has to cover the
/// projects and networks that the description names.
#[derive(Clone, Debug, Default)]
pub struct Defaults {
    /// Whether the user acts as a member of a project, whose guests must not spoof addresses.
    pub is_member: bool,
    /// The cluster's default.
    pub disk_template: Option<DiskTemplate>,
    /// The template of each project, if it has one.
    pub projects: BTreeMap<ProjectName, Option<DiskTemplate>>,
    /// Whether each network has addresses to hand out.
    pub has_pool: BTreeMap<NetworkName, bool>,
}

/// The opcodes that add and remove tags. A tag that is not among the `current` ones is not removed.
pub fn tag_changes(
    object: TagObject,
    current: &[String],
    add: Vec<String>,
    mut remove: Vec<String>,
) -> impl Iterator<Item = OpRequest> + use<> {
    remove.retain(|tag| current.contains(tag));
    let removal =
        (!remove.is_empty()).then(|| TagsDel { object: object.clone(), tags: remove }.into());
    let addition = (!add.is_empty()).then(|| TagsSet { object, tags: add }.into());
    removal.into_iter().chain(addition)
}

pub(crate) fn texts(values: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    values.into_iter().map(|value| value.to_string()).collect()
}
