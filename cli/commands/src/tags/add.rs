//! Adds tags to an object in a single job.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_model::opcodes::TagsSet;
use gantry_model::tags::TagObject;

use super::{TagsArgs, record_typed_name};

/// Adds the tags to the object.
///
/// # Errors
/// Fails if no tags are given, the `--from` file cannot be read, or the job fails.
pub(crate) async fn add(
    ctx: &mut Context<'_>,
    object: TagObject,
    mut args: TagsArgs,
) -> Result<(), CommandError> {
    let tags = args.collect_tags(ctx).await?;
    if tags.is_empty() {
        return Err(CommandError::argument("No tags to be added"));
    }
    record_typed_name(ctx, &object);
    let request = ctx.request(TagsSet { object, tags }, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await?;
    Ok(())
}
