//! Checks of the instances in a node group.

use gantry_engine::guests::{MigrationBlocker, find_observed_blocker};
use gantry_engine::query::{InstanceProblems, instance_problems};
use gantry_model::config::disks::DiskProblem;
use gantry_model::config::qualification::is_test_guest;
use gantry_model::config::{AdminState, Defaults, DetachedDisk, Disk, Instance, Node};
use gantry_model::messages::is_merge_tag;
use gantry_model::rpc::report::GuestState;
use gantry_model::tasks::TaskKind;
use gantry_model::verify::{Code, DiskDefect, Problem, Remedy};

use super::{Findings, Scope};
use crate::pci::guests::check_present;
use crate::steps::departures::describe_newest_backup;
use crate::steps::policy::find_violations;
use crate::steps::policy::join_violations;

pub(super) fn check(scope: &Scope<'_>, findings: &mut Findings) {
    let Scope { state, cluster, evidence, group, .. } = scope;
    let policy = Defaults { cluster, group: Some(group) }.policy();
    // An instance that is being merged has offline nodes, and only the merge may repair that.
    let is_stable = |instance: &Instance| {
        !evidence.active_changes.instances.contains(&instance.name)
            && !instance.tags.iter().any(is_merge_tag)
    };
    let host_addresses = super::addresses::list_host_addresses(scope);
    let lacks_files = super::guest_files::is_any_missing(scope);
    for instance in scope.instances.iter().filter(|instance| is_stable(instance)) {
        let name = instance.name.as_str();
        let condition = instance_problems(state, &evidence.observed, instance);
        check_guest(scope, instance, &condition, findings);
        check_running_guest(scope, instance, findings);
        check_disk_problems(instance, &condition, findings);
        super::firmware_and_cds::check(scope, instance, findings);
        if let Some(node) = state.nodes.get(&instance.primary)
            && instance.deleted.is_none()
            && let Err(fault) = check_present(state, node, &state.pci_demand(instance))
        {
            let fix = format!("move it, or run `gnt-instance modify {name}`");
            findings.add_warning(Code::InstanceUnsuitableNode, name, fault.message, fix);
        }
        if lacks_files {
            super::guest_files::check(scope, instance, findings);
        }
        for node in instance.nodes().filter_map(|node| state.nodes.get(&node)) {
            check_on_node(scope, instance, node, findings);
            super::snapshots::check(scope, instance, node, findings);
            let Some((record, _)) = evidence.health_report(node) else { continue };
            for disk in &instance.disks {
                let defect = record.disks.get(&disk.uuid);
                let problem =
                    defect.and_then(|defect| defect_problem(instance, disk, node, defect));
                if let Some(problem) = problem {
                    findings.add(name, problem);
                }
            }
        }
        check_async_replica(scope, instance, findings);
        super::addresses::check_instance(scope, &host_addresses, instance, findings);
        let policy_violations = find_violations(&policy, cluster, instance);
        if !policy_violations.is_empty() && !is_test_guest(instance) {
            let fix = format!("run `gnt-instance modify {name}`, or change the group's policy");
            findings.add_warning(
                Code::InstancePolicy,
                name,
                join_violations(&policy_violations),
                fix,
            );
        }
    }
    super::addresses::check_pools(scope, findings);
    check_watcher_retries(scope, findings);
    check_detached_disks(scope, findings);
}

/// Keeps reporting a problem while the watcher retries, although a job is changing the instance.
fn check_watcher_retries(scope: &Scope<'_>, findings: &mut Findings) {
    let Scope { state, evidence, .. } = scope;
    let running = state.running_tasks();
    for instance in &scope.instances {
        if !evidence.active_changes.instances.contains(&instance.name) {
            continue;
        }
        let has_failed = |kind| state.task_record(instance.uuid, kind, None).failure.is_some();
        match running.get(&instance.name) {
            Some(TaskKind::Restart) if has_failed(TaskKind::Restart) => {
                report_down(scope, instance, findings);
            }
            Some(TaskKind::Reconnect) => {
                let condition = instance_problems(state, &evidence.observed, instance);
                check_disk_problems(instance, &condition, findings);
            }
            _ => {}
        }
    }
}

fn report_down(scope: &Scope<'_>, instance: &Instance, findings: &mut Findings) {
    let name = instance.name.as_str();
    let primary = scope.state.name_of_node(instance.primary);
    let text = format!("instance not running on its primary node {primary}");
    let fix = format!("run `gnt-instance startup {name}`");
    findings
        .add(name, Problem::new(Code::InstanceDown, text, fix).with_remedy(Remedy::StartInstance));
}

fn check_async_replica(scope: &Scope<'_>, instance: &Instance, findings: &mut Findings) {
    let Ok((replica, node)) = crate::async_replica::find(scope.state, instance) else { return };
    let name = instance.name.as_str();
    if node.group != scope.group.uuid {
        let text = format!("its replica on node {} is in another group", node.name);
        let fix = format!("run `gantry instance modify {name} --replicate-to NODE`");
        findings.add_warning(Code::InstanceSplitGroups, name, text, fix);
    }
    let Some((record, _)) = scope.evidence.health_report(node) else { return };
    for copy in &replica.disks {
        if record.disks.get(&copy.uuid) == Some(&DiskDefect::Missing) {
            let text = format!("the replica of disk/{} is missing on {}", copy.index, node.name);
            let fix = format!("run `gantry instance replicate {name}`");
            findings.add_error(Code::InstanceMissingDisk, name, text, fix);
        }
    }
}

fn check_detached_disks(scope: &Scope<'_>, findings: &mut Findings) {
    for DetachedDisk { disk, owner, nodes, is_superseded, deletion, .. } in
        scope.state.detached.values().map(AsRef::as_ref)
    {
        for node in scope.nodes.iter().filter(|node| nodes.contains(&node.uuid)) {
            let defect = scope
                .evidence
                .health_report(node)
                .and_then(|(record, _)| record.disks.get(&disk.uuid));
            if *is_superseded {
                let text = format!(
                    "its old disk {} ({}) is still on {}",
                    disk.index, disk.uuid, node.name
                );
                let fix = format!(
                    "attach it to another instance if you need the writes that a failover has \
                     lost, or else run `gantry instance drop-old-disks {owner}`"
                );
                findings.add_warning(Code::InstanceOldDisk, owner.as_str(), text, fix);
            } else if defect == Some(&DiskDefect::Missing) && deletion.is_none() {
                let text = format!("its detached disk {} is missing on {}", disk.uuid, node.name);
                let fix = format!("restore {} before you attach it", disk.location);
                findings.add_warning(Code::InstanceMissingDisk, owner.as_str(), text, fix);
            }
        }
    }
}

fn check_guest(
    scope: &Scope<'_>,
    instance: &Instance,
    condition: &InstanceProblems<'_>,
    findings: &mut Findings,
) {
    let name = instance.name.as_str();
    let primary = || scope.state.name_of_node(instance.primary);
    if condition.is_down {
        report_down(scope, instance, findings);
    }
    if condition.is_unexpectedly_up {
        let text = format!("a guest runs on {} that the cluster has not started", primary());
        let fix = format!("run `gnt-instance shutdown {name}`");
        let problem = Problem::new(Code::InstanceWrongNode, text, fix);
        findings.add(name, problem.with_remedy(Remedy::StopInstance));
    }
    for node in &condition.wrong_nodes {
        let text = format!("instance should not run on node {}", scope.state.name_of_node(*node));
        // After an unfinished migration, this may be the instance's only running guest.
        let fix = match instance.open_migration {
            Some(_) => format!("run `gnt-instance migrate --cleanup {name}`"),
            None => format!("run `gantry local stop --force {name}` there"),
        };
        findings.add_error(Code::InstanceWrongNode, name, text, fix);
    }
}

/// Warns about a guest that counts as running, but does not execute or could not migrate.
fn check_running_guest(scope: &Scope<'_>, instance: &Instance, findings: &mut Findings) {
    let name = instance.name.as_str();
    let observed = &scope.evidence.observed;
    let node = observed.node(instance.primary).filter(|node| node.connected);
    let guest = node.and_then(|node| node.guests.get(&instance.uuid));
    let needs_start = |text: &str, verb: &str| {
        let fix = format!("run `gnt-instance startup {name}` to {verb} it");
        Problem::new(Code::InstanceDown, text.to_owned(), fix)
            .error_if(false)
            .with_remedy(Remedy::StartInstance)
    };
    if guest.is_some_and(|guest| guest.state == GuestState::Suspended) {
        findings.add(name, needs_start("it is suspended to RAM", "wake"));
    }
    let blocker = find_observed_blocker(scope.state, observed, instance);
    if guest.is_some_and(|guest| guest.state == GuestState::Paused)
        && blocker != Some(MigrationBlocker::Paused)
    {
        findings.add(name, needs_start("it is paused", "resume"));
    }
    let Some(blocker) = blocker else { return };
    let code = match blocker {
        MigrationBlocker::Paused | MigrationBlocker::IoError => Code::InstanceDown,
        MigrationBlocker::RemovedDisk | MigrationBlocker::AddedDisk { .. } => {
            Code::InstanceFaultyDisk
        }
        MigrationBlocker::UnconfiguredParameter { .. } | MigrationBlocker::UnconfiguredNic => {
            Code::InstanceMissingCfgParameter
        }
        // These are reported elsewhere, or are what the operator has chosen.
        MigrationBlocker::NotRunning
        | MigrationBlocker::GrowingDisk { .. }
        | MigrationBlocker::TpmState
        | MigrationBlocker::Unsupported
        | MigrationBlocker::HostDevices
        | MigrationBlocker::Passthrough => return,
    };
    let reason = blocker.to_string();
    let (problem, fix) = reason.split_once("; ").unwrap_or((&reason, ""));
    findings.add_warning(code, name, format!("{problem}, and cannot migrate"), fix.to_owned());
}

fn check_disk_problems(
    instance: &Instance,
    condition: &InstanceProblems<'_>,
    findings: &mut Findings,
) {
    let name = instance.name.as_str();
    for &(disk, trouble) in &condition.disk_problems {
        let (is_error, text) = match trouble {
            // The replicas of a stopped instance need not be connected.
            DiskProblem::Disconnected if instance.admin_state != AdminState::Up => continue,
            DiskProblem::Syncing { .. } => (
                false,
                format!("it is being synchronized; `gnt-instance info {name}` shows how far"),
            ),
            DiskProblem::PoolFull { percent } | DiskProblem::PoolMetadataFull { percent } => {
                (percent >= 100, trouble.advice(&instance.name, disk))
            }
            _ => (true, trouble.advice(&instance.name, disk)),
        };
        let (problem, fix) = text.split_once("; ").unwrap_or((&text, ""));
        let text = format!("disk/{}: {problem}", disk.index);
        let remedy = match trouble {
            DiskProblem::Failed | DiskProblem::PeerFailed if disk.template().is_mirrored() => {
                Some(Remedy::ReplaceDisks)
            }
            DiskProblem::Outdated { .. } => Some(Remedy::ActivateDisks),
            _ => None,
        };
        let problem = Problem::new(Code::InstanceFaultyDisk, text, fix.into()).error_if(is_error);
        let lacks_space = matches!(trouble, DiskProblem::PoolFull { .. });
        findings.add(name, Problem { lacks_space, remedy, ..problem });
    }
    for Disk { index, size, .. } in instance.disks.iter().filter(|disk| disk.growth.is_some()) {
        let fix = format!("run `gnt-instance grow-disk --absolute {name} {index} {}`", size.0);
        let text = format!("disk/{index} has not finished growing");
        findings.add_warning(Code::InstanceFaultyDisk, name, text, fix);
    }
}

fn check_on_node(scope: &Scope<'_>, instance: &Instance, node: &Node, findings: &mut Findings) {
    let name = instance.name.as_str();
    let node_name = &node.name;
    let replace = || format!("run `gnt-instance replace-disks -I hail {name}`");
    let is_primary = node.uuid == instance.primary;
    let is_online = |node| scope.state.nodes.get(&node).is_some_and(|node| !node.offline);
    if node.offline && is_primary {
        let can_leave = instance.disk_template.is_reachable_everywhere()
            || instance.secondary.is_some_and(is_online);
        let loss = scope.state.describe_replica_loss(instance, node.mtime);
        let is_allowed = scope.state.is_replica_loss_allowed(instance, node.mtime);
        let fix = if let Some(loss) = loss.filter(|_| !is_allowed) {
            format!(
                "{loss}; to accept that, run `gnt-instance failover --ignore-consistency {name}`"
            )
        } else if can_leave || is_allowed {
            format!("run `gnt-instance failover {name}`")
        } else {
            format!(
                "run `gnt-node modify --offline no {node_name}` when the node is back; if it is \
                 lost, `gnt-instance shutdown --ignore-offline {name}` and `gnt-instance \
                 recreate-disks -I hail {name}` make empty disks, and `gantry backup restore-disks \
                 {name}` fills them ({})",
                describe_newest_backup(scope.state, instance)
            )
        };
        let text = format!("instance lives on offline node {node_name}");
        let is_error = instance.admin_state == AdminState::Up;
        let problem = Problem::new(Code::InstanceBadNode, text, fix).error_if(is_error);
        findings.add(name, problem.with_remedy(can_leave.then_some(Remedy::FailOverInstance)));
    } else if node.offline && is_online(instance.primary) {
        let text = format!("instance has offline secondary node {node_name}");
        findings.add_error(Code::InstanceBadNode, name, text, replace());
    }
    if node.group != scope.group.uuid {
        let text = format!("its secondary node {node_name} is in another group");
        findings.add_warning(Code::InstanceSplitGroups, name, text, replace());
    }
    let mut on_lvm = instance.disks.iter().filter(|disk| disk.template().is_on_lvm());
    let unsuitable = on_lvm.find(|disk| disk.location.spindles().is_none());
    if let Some(disk) = unsuitable.filter(|_| scope.state.has_exclusive_storage(node)) {
        let template = disk.template();
        let (code, problem) = if template.features().spindles {
            (Code::InstanceMissingCfgParameter, "has no spindles".to_owned())
        } else {
            (Code::InstanceUnsuitableNode, format!("has template {template}"))
        };
        let text = format!("disk/{} {problem}, but {node_name} has exclusive storage", disk.index);
        let fix = format!(
            "move it with `gnt-instance change-group {name}`, or run `gnt-group modify \
             --node-parameters exclusive_storage=false {}`",
            scope.group.name
        );
        findings.add_error(code, name, text, fix);
    }
}

fn defect_problem(
    instance: &Instance,
    disk: &Disk,
    node: &Node,
    defect: &DiskDefect,
) -> Option<Problem> {
    let name = &instance.name;
    let index = disk.index;
    let subject = || format!("disk/{index} ({}) on node {}", disk.location, node.name);
    let role = if node.uuid == instance.primary { "primary" } else { "secondary" };
    let replace = || format!("run `gnt-instance replace-disks --on-{role} {name}`");
    Some(match defect {
        DiskDefect::Missing => {
            let fix = if disk.template().is_mirrored() {
                replace()
            } else if instance.async_replica.is_some() {
                format!("`gnt-instance failover --ignore-consistency {name}` uses its replica")
            } else {
                format!(
                    "if it is lost, stop the instance and remove its snapshots; then \
                     `gnt-instance recreate-disks --disk {index} {name}` makes an empty one"
                )
            };
            Problem::new(Code::InstanceMissingDisk, format!("{} is missing", subject()), fix)
                .with_remedy(disk.template().is_mirrored().then_some(Remedy::ReplaceDisks))
        }
        // A DRBD device keeps its configured size even if its backing volume is larger.
        DiskDefect::Size(size)
            if *size > disk.size && disk.growth.is_none() && !disk.template().is_mirrored() =>
        {
            let text = format!("{} has {size}, but {} are recorded", subject(), disk.size);
            let fix = format!("run `gnt-cluster repair-disk-sizes {name}`");
            Problem::new(Code::InstanceFaultyDisk, text, fix).error_if(false)
        }
        DiskDefect::Size(size) if *size >= disk.size || disk.growth.is_some() => return None,
        DiskDefect::Size(size) => Problem::new(
            Code::InstanceFaultyDisk,
            format!("{} has {size} instead of {}", subject(), disk.size),
            if disk.template().is_mirrored() {
                format!(
                    "{}, or `gnt-cluster repair-disk-sizes {name}` if the other replica has that \
                     size too",
                    replace()
                )
            } else {
                format!("if no data was cut off, run `gnt-cluster repair-disk-sizes {name}`")
            },
        ),
        DiskDefect::Unknown(reason) => Problem::new(
            Code::InstanceFaultyDisk,
            format!("the status of {} is unknown: {reason}", subject()),
            format!("repair its storage, then run `gnt-instance activate-disks {name}`"),
        )
        .with_remedy(Remedy::ActivateDisks),
    })
}
