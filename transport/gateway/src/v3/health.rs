//! Shows the findings of `gnt-cluster verify`, with the requests that fix them.

use gantry_api as api;
use gantry_model::verify::{Code, Finding, ObjectType, Problem};

use crate::call::Call;
use crate::response::ApiResult;
use crate::v3::content::Json;
use crate::v3::views;

/// The commands in the advice of findings that a request can replace. One code has different advice
/// in different situations, so the code alone does not tell.
const COMMANDS: &[(&str, api::Remedy)] = &[
    ("gnt-instance startup", api::Remedy::StartInstance),
    ("gnt-instance shutdown", api::Remedy::StopInstance),
    ("gnt-instance failover", api::Remedy::FailOverInstance),
    ("gnt-instance activate-disks", api::Remedy::ActivateDisks),
    ("gnt-instance activate-disks --wait-for-sync", api::Remedy::ActivateDisks),
    ("gnt-instance replace-disks --on-primary", api::Remedy::ReplaceDisks),
    ("gnt-instance replace-disks --on-secondary", api::Remedy::ReplaceDisks),
    ("gnt-node modify --offline yes", api::Remedy::RecoverNode),
];

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Health>> {
    let verdict = call.client.query_health(None).await?;
    let all = verdict.parts.into_iter().flat_map(|part| part.findings);
    let mut findings = Vec::from_iter(all.map(to_finding));
    findings.sort_by_key(|finding| finding.severity != api::Severity::Error);
    Ok(Json::new(&call, &api::Health { findings }))
}

fn to_finding(Finding { object, problem, since, cause }: Finding) -> api::Finding {
    api::Finding {
        remedy: find_remedy(&object, &problem),
        code: problem.code.as_str().to_owned(),
        severity: if problem.is_error { api::Severity::Error } else { api::Severity::Warning },
        object_type: match problem.code.object_type() {
            ObjectType::Cluster => api::ObjectType::Cluster,
            ObjectType::Group => api::ObjectType::Group,
            ObjectType::Node => api::ObjectType::Node,
            ObjectType::Instance => api::ObjectType::Instance,
            ObjectType::Repository => api::ObjectType::Repository,
        },
        object,
        text: problem.text,
        fix: problem.fix,
        since: since.map(views::time),
        cause,
    }
}

fn find_remedy(object: &str, problem: &Problem) -> Option<api::Remedy> {
    match problem.code {
        Code::InstanceBackup => Some(api::Remedy::CreateBackup),
        Code::InstanceDrill => Some(api::Remedy::DrillBackup),
        Code::RepositoryPrune => Some(api::Remedy::PruneRepository),
        Code::NodeN1 => Some(api::Remedy::ProposeBalance),
        _ => {
            // Later commands depend on the first one for this object.
            let mut commands = problem.fix.split('`').skip(1).step_by(2);
            let first =
                commands.find_map(|command| command.strip_suffix(object)?.strip_suffix(' '))?;
            COMMANDS.iter().find(|(command, _)| *command == first).map(|(_, remedy)| *remedy)
        }
    }
}
