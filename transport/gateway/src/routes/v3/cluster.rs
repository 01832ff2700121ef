//! The routes for the cluster, its jobs and its workflows.

use super::{
    AFTER, LIMIT, LOGIN, MANAGE_SOME, PERIOD, PLAN, READ, READ_SOME, WRITE, choice, operation,
};
use crate::routes::{Argument, ArgumentKind, REASON, Route, argument};
use crate::v3::content::Content;
use crate::v3::{cluster, events, health, history, jobs, notifications, openapi, usage, workflows};

const EVENTS: &[Argument] = &[
    argument("after", ArgumentKind::Text, "An id to resume after, as in `Last-Event-ID`."),
    argument(
        "types",
        ArgumentKind::Text,
        "Only these of job, instance, node, group, network, cluster.",
    ),
];
const JOB_STATUS: Argument =
    choice::<gantry_api::JobStatus>("status", "Only the jobs with this status.");

pub(super) fn cluster_routes() -> Vec<Route> {
    vec![
        operation("get_openapi", "GET /3/openapi.json", LOGIN)
            .summary("Get this document")
            .answers(openapi::show),
        operation("get_cluster", "GET /3/cluster", READ)
            .summary("Show the cluster")
            .shows(cluster::show),
        operation("update_cluster", "PATCH /3/cluster", WRITE)
            .summary("Change the cluster")
            .submits(cluster::update),
        operation("get_cluster_usage", "GET /3/cluster/usage", READ)
            .summary("Show what all nodes have used")
            .answers(usage::show_cluster_history)
            .with_arguments(&[PERIOD]),
        operation("get_health", "GET /3/health", READ)
            .summary("List problems, with their remedies")
            .answers(health::show),
        operation("get_history", "GET /3/history", READ)
            .summary("List the latest changes, newest first")
            .answers(history::of_cluster)
            .with_arguments(&[LIMIT]),
        operation("follow_events", "GET /3/events", READ_SOME)
            .summary("Follow what happens")
            .answers(events::follow)
            .with_arguments(EVENTS)
            .returns(Content::Events),
        operation("get_metrics", "GET /metrics", READ)
            .summary("Get metrics for Prometheus")
            .answers(crate::metrics::show)
            .returns(Content::Text),
    ]
}

pub(super) fn job_routes() -> Vec<Route> {
    vec![
        operation("list_jobs", "GET /3/jobs", LOGIN)
            .summary("List jobs, newest first")
            .answers(jobs::list_page)
            .with_arguments(&[JOB_STATUS, LIMIT, AFTER]),
        operation("submit_job", "POST /3/jobs", WRITE)
            .summary("Submit a job of any opcodes")
            .takes_body(jobs::submit)
            .with_arguments(&[REASON, PLAN])
            .returns(Content::Submitted),
        operation("get_job", "GET /3/jobs/{job_id}", LOGIN)
            .summary("Show a job")
            .answers(jobs::show),
        operation("cancel_job", "DELETE /3/jobs/{job_id}", WRITE)
            .summary("Cancel a job")
            .answers(jobs::cancel),
        operation("undo_job", "POST /3/jobs/{job_id}/undo", MANAGE_SOME)
            .summary("Reverse what a job has changed")
            .submits(jobs::undo),
        operation("follow_job", "GET /3/jobs/{job_id}/events", LOGIN)
            .summary("Follow a job to its end")
            .answers(jobs::follow)
            .returns(Content::Events),
    ]
}

pub(super) fn workflow_routes() -> Vec<Route> {
    vec![
        operation("list_workflows", "GET /3/workflows", READ)
            .summary("List workflows, newest first")
            .answers(workflows::list),
        operation("start_balancing", "POST /3/workflows/balance", WRITE)
            .summary("Carry out proposed moves")
            .takes_body(workflows::balance)
            .with_arguments(&[REASON]),
        operation("start_rolling_reboot", "POST /3/workflows/reboot", WRITE)
            .summary("Reboot nodes in turn")
            .takes_body(workflows::reboot)
            .with_arguments(&[REASON]),
        operation("get_workflow", "GET /3/workflows/{workflow_id}", READ_SOME)
            .summary("Show a workflow")
            .answers(workflows::show),
        operation("pause_workflow", "POST /3/workflows/{workflow_id}/pause", WRITE)
            .summary("Pause a workflow")
            .answers(workflows::pause),
        operation("resume_workflow", "POST /3/workflows/{workflow_id}/resume", WRITE)
            .summary("Resume a workflow")
            .answers(workflows::resume),
        operation("abort_workflow", "POST /3/workflows/{workflow_id}/abort", MANAGE_SOME)
            .summary("Abort a workflow")
            .answers(workflows::abort),
    ]
}

pub(super) fn notification_routes() -> Vec<Route> {
    vec![
        operation("get_notifications", "GET /3/notifications", READ)
            .summary("Show receivers, silences and incidents")
            .answers(notifications::show),
        operation("create_receiver", "POST /3/notifications/receivers", WRITE)
            .summary("Add a receiver")
            .submits(notifications::create),
        operation("get_receiver", "GET /3/notifications/receivers/{receiver_name}", READ)
            .summary("Show a receiver")
            .shows(notifications::show_receiver),
        operation("update_receiver", "PATCH /3/notifications/receivers/{receiver_name}", WRITE)
            .summary("Change a receiver")
            .submits(notifications::update),
        operation("delete_receiver", "DELETE /3/notifications/receivers/{receiver_name}", WRITE)
            .summary("Remove a receiver")
            .submits(notifications::delete),
        operation("test_receiver", "POST /3/notifications/receivers/{receiver_name}/test", WRITE)
            .summary("Send a test message")
            .answers(notifications::test),
        operation("set_silence", "POST /3/notifications/silences", WRITE)
            .summary("Start or end a silence")
            .submits(notifications::silence),
    ]
}
