//! `gantry group info`

use std::collections::BTreeMap;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::history::AtArgs;
use gantry_framework::output::info::{Info, parameters_info};
use gantry_framework::output::values::leaf_text;
use gantry_model::config::{Cluster, DISK_PARAMETERS, Defaults, NodeGroup, NodeOverrides};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::params::InheritedOverrides;
use gantry_model::query::Resource;
use serde_json::{Value, json};

use crate::cluster::{PolicyPart, policy_rows};

/// Show the configuration of node groups
///
/// Values that a group inherits from the cluster are shown as `default (VALUE)`.
///
/// Example: gantry group info default
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Groups to show; the default is all
    #[arg(value_name = "GROUP")]
    names: Vec<String>,
    #[command(flatten)]
    at: AtArgs,
}

/// Returns the cluster and the groups with the given names or ids. No names select all groups.
pub(super) async fn query_groups(
    ctx: &mut Context<'_>,
    names: &[String],
) -> Result<(Cluster, Vec<NodeGroup>), CommandError> {
    ctx.record_typed_names(Resource::Group, names);
    let mut info = ctx.client().await?.query_cluster().await?;
    if names.is_empty() {
        info.groups.sort_by(|a, b| a.name.cmp(&b.name));
        return Ok((info.cluster, info.groups));
    }
    let find = |name: &String| {
        let is_match =
            |group: &&NodeGroup| group.name.as_str() == name || group.uuid.to_string() == *name;
        let unknown =
            || Fault::new(FaultCode::UnknownEntity, format!("Group name {name} not found"));
        info.groups.iter().find(is_match).cloned().ok_or_else(unknown)
    };
    let selected = names.iter().map(find).collect::<Result<_, _>>()?;
    Ok((info.cluster, selected))
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    args.at.apply_and_print_note(ctx).await?;
    let (cluster, groups) = query_groups(ctx, &args.names).await?;
    if ctx.json() {
        ctx.set_document(json!(groups));
        return Ok(());
    }
    ctx.print_info(Info::List(groups.iter().map(|group| build_info(&cluster, group)).collect()))
}

fn effective_parameters(values: &Value, overrides: Option<&BTreeMap<String, String>>) -> Info {
    let entries = values.as_object().into_iter().flatten();
    let rows: Vec<_> = entries.map(|(name, value)| (name.clone(), leaf_text(value))).collect();
    if rows.is_empty() {
        Info::text("")
    } else {
        parameters_info(&rows, |name| {
            overrides.is_some_and(|overrides| overrides.contains_key(name))
        })
    }
}

fn build_info(cluster: &Cluster, group: &NodeGroup) -> Info {
    let defaults = Defaults { cluster, group: Some(group) };
    let settings = &group.settings;
    let disk_overrides = defaults.disk_overrides();
    let overridden_disk_params = settings.diskparams.to_texts();
    let node_parameters = defaults.node_parameters(&NodeOverrides::default());
    let disk_rows = DISK_PARAMETERS.iter().map(|(template, _)| {
        (
            *template,
            effective_parameters(
                &disk_overrides.filled_json(template),
                overridden_disk_params.get(*template),
            ),
        )
    });
    let mut entries = vec![("Node group", Info::text(&group.name))];
    if !group.tags.is_empty() {
        entries.push(("Tags", Info::words(&group.tags)));
    }
    entries.extend([
        ("Allocation policy", Info::text(settings.alloc_policy.as_str())),
        (
            "Node parameters",
            effective_parameters(&node_parameters.to_json(), Some(&settings.ndparams.to_texts())),
        ),
        ("Disk parameters", Info::map(disk_rows.collect())),
        ("Instance policy", policy_info(defaults, group)),
    ]);
    Info::map(entries)
}

fn policy_info(defaults: Defaults<'_>, group: &NodeGroup) -> Info {
    let overrides = &group.settings.policy;
    let mut entries = Vec::new();
    for (part, label, mut value) in policy_rows(&defaults.policy()) {
        let is_overridden = match part {
            PolicyPart::Bounds => overrides.minmax.is_some(),
            // Groups have no standard instance spec.
            PolicyPart::Std => continue,
            PolicyPart::DiskTemplates => overrides.disk_templates.is_some(),
            PolicyPart::VcpuRatio => overrides.vcpu_ratio.is_some(),
            PolicyPart::SpindleRatio => overrides.spindle_ratio.is_some(),
        };
        if !is_overridden {
            mark_as_default(&mut value);
        }
        entries.push((label, value));
    }
    Info::map(entries)
}

fn mark_as_default(info: &mut Info) {
    match info {
        Info::Text(text) => *info = Info::Inherited(std::mem::take(text)),
        Info::Inline(_) | Info::Padded(..) | Info::Inherited(_) => {}
        Info::List(items) => items.iter_mut().for_each(mark_as_default),
        Info::Map(entries) => entries.iter_mut().for_each(|(_, value)| mark_as_default(value)),
    }
}
