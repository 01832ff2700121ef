//! "Did you mean": adds similar names from the cluster to an error about an unknown name.

use gantry_client::Client;
use gantry_model::errors::{FaultCode, FaultDetail};
use gantry_model::query::Resource;

use crate::error::{CommandError, Failure};
use crate::spelling::{abbreviations, find_nearest};

/// Adds "did you mean" hints to an error about unknown names or fields. If the cluster cannot be
/// queried, the error is returned unchanged.
pub async fn suggest_names(
    client: Option<Client>,
    typed: Vec<(Resource, Vec<String>)>,
    mut error: CommandError,
) -> CommandError {
    let Some(client) = client else { return error };
    if let Some((resource, _)) = typed.last()
        && let Some(unknown) = unknown_fields(&error)
    {
        return suggest_fields(&client, *resource, &unknown, error).await;
    }
    if error.fault().is_none_or(|fault| fault.code != FaultCode::UnknownEntity) {
        return error;
    }
    for (resource, typed) in typed {
        let Ok(names) = client.list_column::<String>(resource, "name", &[]).await else { continue };
        let known: Vec<&str> = names.iter().map(String::as_str).collect();
        let unknown = typed.iter().filter(|name| !is_known(resource, name, &known));
        let nearest = unknown.filter_map(|name| find_nearest(name, &known));
        error.hints.extend(nearest.map(|near| format!("did you mean '{near}'?")));
    }
    error
}

/// Whether the cluster accepts this name, in which case the error is about something else.
fn is_known(resource: Resource, name: &str, known: &[&str]) -> bool {
    let may_abbreviate = matches!(resource, Resource::Instance | Resource::Node);
    let mut short_names = known.iter().flat_map(|full| abbreviations(full));
    known.contains(&name) || (may_abbreviate && short_names.any(|short| short == name))
}

/// The unknown field names in an error about `--output` or a filter.
fn unknown_fields(error: &CommandError) -> Option<Vec<String>> {
    if let Failure::UnknownFields(names) = &*error.error {
        return Some(names.clone());
    }
    match error.fault()?.detail.as_deref()? {
        FaultDetail::UnknownFilterField(name) => Some(vec![name.clone()]),
        _ => None,
    }
}

async fn suggest_fields(
    client: &Client,
    resource: Resource,
    unknown: &[String],
    error: CommandError,
) -> CommandError {
    let Ok(answer) = client.query_fields(resource, &[]).await else { return error };
    let known: Vec<&str> = answer.fields.iter().map(|field| field.name.as_str()).collect();
    unknown.iter().fold(error, |error, name| match find_nearest(name, &known) {
        Some(near) => error.hint(format!("did you mean '{near}'?")),
        None => error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_valid_abbreviation_needs_no_correction() {
        let known = ["web1.example"];
        assert!(is_known(Resource::Instance, "web1", &known));
        assert!(!is_known(Resource::Instance, "web", &known));
        assert!(!is_known(Resource::Group, "web1", &known));
    }
}
