//! `gantry adopt check`: converts the configuration and inspects all nodes, without a change.

use std::collections::BTreeMap;

use gantry_engine::guests::build_spec;
use gantry_engine::state::ClusterState;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::adoption::ADOPTED_EPOCH;
use gantry_model::config::job_filters::FilterAction;
use gantry_model::config::{AdminState, Instance};
use gantry_model::ids::NodeUuid;
use gantry_model::params::{DiskType, HvParams};
use serde_json::json;
use tokio::net::UdpSocket;

use crate::config::format::Node;
use crate::config::import::{Import, RunningGuests, daemon_address, import};
use crate::error::{AdoptError, failed_to};
use crate::ganeti;
use crate::node::inspect::{Inspection, NodeSurvey};
use crate::node::{Request, state_dir};
use crate::report::Report;
use crate::ssh::Nodes;

/// What is known about a Ganeti cluster after a check.
#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) report: Report,
    pub(crate) running: RunningGuests,
    /// The [`Request::Prepare`] of each node.
    pub(crate) preparations: BTreeMap<NodeUuid, Request>,
}

pub(crate) async fn run(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    if state_dir().has_node() {
        let error = CommandError::failure("this machine is a node of a Gantry cluster already");
        return Err(error.hint("see `gantry adopt status`"));
    }
    let config = ganeti::read_config()?;
    let nodes = Nodes::new(&config)?;
    let survey = survey(&nodes).await?;
    show(ctx, &nodes, &survey)?;
    ctx.print_line("There are no obstacles. `gantry adopt start` takes the cluster over.")
}

/// Prints the result, and fails if it has obstacles.
pub(crate) fn show(
    ctx: &mut Context<'_>,
    nodes: &Nodes<'_>,
    survey: &Survey,
) -> Result<(), CommandError> {
    let Survey { report, running, .. } = survey;
    let config = nodes.config;
    ctx.set_document(json!(report));
    ctx.print_line(&format!(
        "Cluster {} has {} nodes and {} instances. {} are running, and {} of those can move live.",
        config.cluster.cluster_name,
        config.nodes.len(),
        config.instances.len(),
        running.len(),
        running.len() - report.restarts.len()
    ))?;
    ctx.print(&report.to_string())?;
    match report.obstacles.len() {
        0 => Ok(()),
        n_obstacles => {
            Err(CommandError::failure(format!("{n_obstacles} obstacle(s) prevent the adoption")))
        }
    }
}

pub(crate) async fn survey(nodes: &Nodes<'_>) -> Result<Survey, AdoptError> {
    let config = nodes.config;
    let mut survey = Survey::default();
    let Some(import) = import(config, &RunningGuests::new(), &mut survey.report) else {
        return Ok(survey);
    };
    if nodes.local.uuid != config.cluster.master_node {
        return Err(AdoptError(format!(
            "run this on Ganeti's master, {}",
            import.first_entry.node.name
        )));
    }

    let online = nodes.online();
    let mut inspections = BTreeMap::new();
    for node in &online {
        inspections
            .insert(node.uuid, describe_node(nodes, &import.state, node, &mut survey.report));
    }
    let address = daemon_address(nodes.local);
    let socket =
        UdpSocket::bind(address).await.map_err(failed_to(format!("listen on UDP {address}")))?;
    let request = |node: &Node| Request::Inspect(inspections[&node.uuid].clone());
    let answers = tokio::select! {
        biased;
        answers = nodes.ask_each::<NodeSurvey>(&online, request) => answers,
        error = answer_probes(socket) => {
            return Err(failed_to(format!("listen on UDP {address}"))(error));
        }
    };
    for (node, answer) in online.iter().zip(answers) {
        if let Some(found) = survey.report.require(format!("node {}", node.name), answer) {
            survey
                .preparations
                .insert(node.uuid, plan_preparation(&inspections[&node.uuid], &found));
            survey.running.extend(found.running);
            survey.report.merge(found.report);
        }
    }
    note_cluster_changes(nodes, &import, &mut survey.report)?;
    for instance in import.state.instances.values().filter(|known| known.forthcoming.is_none()) {
        note_instance_changes(nodes, &import, instance, &mut survey);
    }
    Ok(survey)
}

async fn answer_probes(socket: UdpSocket) -> std::io::Error {
    loop {
        match socket.recv_from(&mut [0]).await {
            Ok((_, node)) => drop(socket.send_to(&[0], node).await),
            Err(error) => return error,
        }
    }
}

fn describe_node(
    nodes: &Nodes<'_>,
    state: &ClusterState,
    node: &Node,
    report: &mut Report,
) -> Inspection {
    let mut guests = Vec::new();
    let mut volumes = Vec::new();
    for instance in state.instances.values().filter(|instance| instance.forthcoming.is_none()) {
        if instance.primary == node.uuid {
            let spec = build_spec(state, instance, node.uuid, ADOPTED_EPOCH);
            guests.extend(report.require(format!("instance {}", instance.name), spec));
        }
        if instance.nodes().any(|uuid| uuid == node.uuid) {
            volumes.extend(
                instance
                    .volumes(node.uuid)
                    .into_iter()
                    .map(|volume| (instance.name.clone(), volume)),
            );
        }
    }
    let hypervisors = &nodes.config.cluster.enabled_hypervisors;
    Inspection {
        name: node.name.clone(),
        address: daemon_address(node),
        master: nodes.local.name.clone(),
        master_address: daemon_address(nodes.local),
        hypervisors: if node.vm_capable { hypervisors.clone() } else { Vec::new() },
        guests,
        volumes,
    }
}

fn plan_preparation(inspection: &Inspection, found: &NodeSurvey) -> Request {
    let guests = inspection.guests.iter().filter(|spec| found.running.contains_key(&spec.instance));
    let volumes = inspection.volumes.iter().map(|(_, volume)| volume);
    Request::Prepare {
        guests: guests.map(Into::into).collect(),
        replicas: volumes
            .filter(|volume| found.active_replicas.contains(&volume.uuid))
            .cloned()
            .collect(),
    }
}

fn note_cluster_changes(
    nodes: &Nodes<'_>,
    import: &Import,
    report: &mut Report,
) -> Result<(), AdoptError> {
    let moved = "each is paused once, as in a migration; its taps get other names, and its \
                 console and VNC viewers are disconnected";
    report.notice("guests that move", moved);
    report.notice(
        "commands",
        "`gantry instance list` replaces `gnt-instance list`, and so on, until you commit",
    );
    report.notice(
        "remote API",
        "it stops until you start the gateway, which gets its users and certificate",
    );
    let jobs = ganeti::list_unfinished_jobs()?;
    if !jobs.is_empty() {
        report.notice("job queue", format!("these jobs have to end first: {}", jobs.join(", ")));
    }
    for node in nodes.config.nodes.values().filter(|node| node.offline) {
        report.notice(
            format!("node {}", node.name),
            "it stays offline; remove Ganeti from it before you add it again",
        );
    }
    for filter in &import.filters {
        if matches!(filter.action, FilterAction::Pause | FilterAction::Reject) {
            report.notice(
                format!("filter {}", filter.uuid),
                "it also applies to the jobs that move the guests",
            );
        }
    }
    Ok(())
}

fn note_instance_changes(
    nodes: &Nodes<'_>,
    import: &Import,
    instance: &Instance,
    survey: &mut Survey,
) {
    let subject = format!("instance {}", instance.name);
    let report = &mut survey.report;
    for node in instance.nodes().filter_map(|uuid| nodes.config.nodes.get(&uuid)) {
        if node.offline || !node.vm_capable {
            report.obstacle(
                &subject,
                format!("its node {} cannot be inspected; move the instance off it", node.name),
            );
        }
    }
    let is_down = survey.preparations.contains_key(&instance.primary)
        && !survey.running.contains_key(&instance.uuid);
    if is_down && instance.admin_state == AdminState::Up {
        report.notice(&subject, "it is marked up but does not run, so Gantry will start it");
    }
    let defaults = import.state.defaults_on(instance.primary);
    let is_routed = |nic| defaults.is_some_and(|defaults| defaults.fill_nic(nic).is_routed());
    if survey.running.contains_key(&instance.uuid) && instance.nics.iter().any(is_routed) {
        report.notice(&subject, "its routed NIC gets another gateway MAC, as in a migration");
    }
    let HvParams::Kvm(params) = import.first_entry.cluster.hvparams_of(instance) else { return };
    let changes = [
        (params.cdroms().iter().any(|path| !path.is_empty()), "its CD drives have other addresses"),
        (
            params.disk_type == DiskType::Ide,
            "its IDE disks may have other ports and serial numbers",
        ),
        (params.virtio_net_queues > 1 && !params.vhost_net, "virtio_net_queues has an effect"),
    ];
    for (_, text) in changes.into_iter().filter(|(applies, _)| *applies) {
        report.notice(&subject, format!("after its next start, {text}"));
    }
}
