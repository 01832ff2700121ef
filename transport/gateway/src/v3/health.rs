//! Shows the findings of `gantry cluster verify`, with the requests that fix them.

use gantry_api as api;
use gantry_client::wording::with_gantry_names;
use gantry_model::verify::{Code, Finding, ObjectType, Problem, Remedy};

use crate::call::Call;
use crate::response::ApiResult;
use crate::v3::content::Json;
use crate::v3::views;

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Health>> {
    let verdict = call.client.query_health(None).await?;
    let all = verdict.parts.into_iter().flat_map(|part| part.findings);
    let mut findings = Vec::from_iter(all.map(to_finding));
    // The problem of a node is often the cause of the others.
    findings.sort_by_key(|finding| {
        (finding.severity != api::Severity::Error, finding.object_type != api::ObjectType::Node)
    });
    Ok(Json::new(&call, &api::Health { findings }))
}

fn to_finding(Finding { object, problem, since, cause }: Finding) -> api::Finding {
    api::Finding {
        remedy: find_remedy(&problem),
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
        text: with_gantry_names(&problem.text),
        fix: with_gantry_names(&problem.fix),
        since: since.map(views::time),
        cause,
    }
}

fn find_remedy(problem: &Problem) -> Option<api::Remedy> {
    Some(match problem.code {
        // All findings with one of these codes have the same remedy.
        Code::InstanceBackup => api::Remedy::CreateBackup,
        Code::InstanceDrill => api::Remedy::DrillBackup,
        Code::RepositoryPrune => api::Remedy::PruneRepository,
        Code::NodeN1 => api::Remedy::ProposeBalance,
        _ => match problem.remedy? {
            Remedy::StartInstance => api::Remedy::StartInstance,
            Remedy::StopInstance => api::Remedy::StopInstance,
            Remedy::FailOverInstance => api::Remedy::FailOverInstance,
            Remedy::ActivateDisks => api::Remedy::ActivateDisks,
            Remedy::ReplaceDisks => api::Remedy::ReplaceDisks,
            Remedy::RecoverNode => api::Remedy::RecoverNode,
        },
    })
}
