//! Shows the plan of a manifest.

use gantry_api::{ManifestAction, ManifestChange, ManifestPlan, NPlusOne, QuotaEffect};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::names::join_names;
use serde_json::json;

pub(super) fn show(ctx: &mut Context<'_>, plan: &ManifestPlan) -> Result<(), CommandError> {
    ctx.set_document(json!(plan));
    if ctx.json() {
        return Ok(());
    }
    let mut lines = Vec::from_iter(plan.changes.iter().flat_map(describe_change));
    if !lines.is_empty() {
        lines.push(String::new());
    }
    lines.extend(plan.notes.iter().map(|note| format!("Note: {note}.")));
    lines.extend(plan.quotas.iter().map(describe_quota));
    lines.extend(plan.n_plus_one.iter().map(describe_redundancy));
    lines.push(sum_up(&plan.changes));
    lines.iter().try_for_each(|line| ctx.print_line(line))
}

fn describe_change(change: &ManifestChange) -> Vec<String> {
    let verb = match change.action {
        ManifestAction::Create => "+ create",
        ManifestAction::Update => "~ change",
        ManifestAction::Delete => "- delete",
    };
    let mut title = format!("{verb} {}", change.object);
    if !change.nodes.is_empty() {
        title.push_str(&format!(" on {}", change.nodes.join(" and ")));
    }
    if change.needs_restart {
        title.push_str(" (needs a restart)");
    }
    let mut lines = vec![title];
    lines.extend(change.details.iter().map(|detail| format!("    {detail}")));
    lines.extend(change.warnings.iter().map(|warning| format!("    Warning: {warning}")));
    lines
}

fn describe_quota(QuotaEffect { project, before, after, quota }: &QuotaEffect) -> String {
    let kinds = [
        ("instances", before.instances, after.instances, quota.instances),
        ("CPUs", before.vcpus, after.vcpus, quota.vcpus),
        ("MiB of memory", before.memory_mib, after.memory_mib, quota.memory_mib),
        ("MiB of disk", before.disk_mib, after.disk_mib, quota.disk_mib),
        ("snapshots", before.snapshots, after.snapshots, quota.snapshots),
    ];
    let changed = kinds.into_iter().filter(|(_, before, after, _)| before != after);
    let parts = changed.map(|(unit, before, after, limit)| match limit {
        Some(limit) => format!("{before} -> {after} of {limit} {unit}"),
        None => format!("{before} -> {after} {unit}"),
    });
    format!("Project {project}: {}.", Vec::from_iter(parts).join(", "))
}

fn describe_redundancy(NPlusOne { failing_before, failing_after }: &NPlusOne) -> String {
    let new = Vec::from_iter(failing_after.iter().filter(|node| !failing_before.contains(node)));
    if !new.is_empty() {
        let nodes = join_names(new);
        format!("Warning: this breaks N+1. The guests of {nodes} could not all restart elsewhere.")
    } else if failing_after.is_empty() {
        "N+1: no node fails the check afterwards.".to_owned()
    } else {
        format!("N+1: as before, it does not hold for {}.", join_names(failing_after))
    }
}

fn sum_up(changes: &[ManifestChange]) -> String {
    if changes.is_empty() {
        return "The cluster has all that the file describes.".to_owned();
    }
    let [n_created, n_changed, n_deleted] =
        [ManifestAction::Create, ManifestAction::Update, ManifestAction::Delete]
            .map(|action| changes.iter().filter(|change| change.action == action).count());
    format!("Plan: {n_created} to create, {n_changed} to change, {n_deleted} to delete.")
}
