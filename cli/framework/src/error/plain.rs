//! Formats errors in `gantry`'s dialect: what is wrong comes first, without Ganeti's classes.

use gantry_client::ClientError;
use gantry_client::wording::explain_fault;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::params::ParamError;
use gantry_wire::ErrorChain;

use super::Failure;
use crate::parse::filter::RowSelectionError;
use crate::parse::params::ParamsError;

/// Says what is wrong. `None` if that has already been reported.
pub(super) fn describe_failure(failure: &Failure) -> Option<String> {
    Some(match failure {
        Failure::Client(error) => describe_client_error(error),
        Failure::Rejected(fault) | Failure::Job { fault, .. } | Failure::NothingSelected(fault) => {
            describe_fault(fault)
        }
        Failure::JobCanceled { explanation: Some(explanation), .. } => {
            format!("{failure}; {explanation}")
        }
        Failure::Parse(error) => error.to_string(),
        // The valid names go into a hint, because there can be many.
        Failure::Params(ParamsError::Param(ParamError::Unknown { name, .. })) => {
            format!("there is no parameter '{name}'")
        }
        Failure::Params(error) => ErrorChain(error).to_string(),
        Failure::Disks(error) => error.to_string(),
        Failure::Nics(error) => error.to_string(),
        Failure::RowSelection(RowSelectionError::Filter(error)) => {
            let [line, caret] = error.line_with_caret();
            format!("the filter is invalid: {}\n{line}\n{caret}", error.message())
        }
        Failure::RowSelection(error) => ErrorChain(error).to_string(),
        Failure::Machine(error) => ErrorChain(error).to_string(),
        Failure::Interrupted => "interrupted; jobs that were submitted continue".to_owned(),
        Failure::Message(text) => text.strip_prefix("Failure: ").unwrap_or(text).to_owned(),
        Failure::Bug(text) => format!("this is a bug in Gantry: {text}"),
        Failure::Argument(_)
        | Failure::JobCanceled { .. }
        | Failure::Stream { .. }
        | Failure::File { .. } => ErrorChain(failure).to_string(),
        Failure::SomeJobs { .. }
        | Failure::Declined
        | Failure::UnknownFields(_)
        | Failure::NothingFound
        | Failure::Checks { .. } => return None,
    })
}

pub(super) fn describe_fault(fault: &Fault) -> String {
    let details = explain_fault(fault);
    match fault.code {
        FaultCode::ResolverError => format!("a host name does not resolve: {details}"),
        FaultCode::QueueDrained => format!("the cluster accepts no new jobs: {details}"),
        FaultCode::QueueFull => format!("the job queue is full: {details}"),
        FaultCode::Forbidden => format!("you have no permission: {details}"),
        FaultCode::NotMaster => format!("the cluster has no master: {details}"),
        FaultCode::NotDelivered | FaultCode::NotStarted => format!("{details}; nothing was done"),
        FaultCode::DeadlineExceeded => format!("the master did not answer in time: {details}"),
        FaultCode::HooksAbort => {
            let scripts = fault.hooks.iter().map(|failure| format!("\n  {failure}"));
            format!("{}:{}", fault.message, scripts.collect::<String>())
        }
        _ => details,
    }
}

fn describe_client_error(error: &ClientError) -> String {
    match error {
        ClientError::Fault(fault) => describe_fault(fault),
        ClientError::NotACluster { state_dir, missing } => format!(
            "this machine is not part of a cluster: {missing} is missing in {}",
            state_dir.display()
        ),
        ClientError::GaveUp { last, waited, .. } => match last.no_master_reason() {
            Some(reason) => format!("no master was reachable for {} s: {reason}", waited.as_secs()),
            None => {
                format!("{}; gave up after {} s", describe_client_error(last), waited.as_secs())
            }
        },
        _ => ErrorChain(error).to_string(),
    }
}
