//! Expands abbreviated instance names.
//!
//! Prompts, messages and jobs always use the full name, whatever the user typed.

use gantry_client::ClientError;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::names::InstanceName;
use gantry_model::query::Resource;

use crate::context::Context;
use crate::error::CommandError;

/// Rewords an unknown-instance error as `Instance 'NAME' <suffix>`, because Ganeti's commands on a
/// single instance use another message than its lists. With several names it is unclear which one
/// is unknown, so the error stays unchanged.
pub fn reword_unknown_instance(error: ClientError, typed: &[String], suffix: &str) -> CommandError {
    let is_unknown = error.fault().is_some_and(|fault| fault.code == FaultCode::UnknownEntity);
    match typed {
        [name] if is_unknown => {
            Fault::new(FaultCode::UnknownEntity, format!("Instance '{name}' {suffix}")).into()
        }
        _ => error.into(),
    }
}

/// Returns the full name of each instance in `typed`, in the same order.
///
/// # Errors
/// If a name is unknown (`UnknownEntity`) or ambiguous, or the cluster cannot be reached.
pub async fn expand_instances(
    ctx: &mut Context<'_>,
    typed: &[InstanceName],
) -> Result<Vec<InstanceName>, CommandError> {
    let typed: Vec<String> = typed.iter().map(ToString::to_string).collect();
    ctx.record_typed_names(Resource::Instance, &typed);
    let client = ctx.client().await?;
    let names = client.list_column(Resource::Instance, "name", &typed).await;
    names.map_err(|error| reword_unknown_instance(error, &typed, "not known"))
}
