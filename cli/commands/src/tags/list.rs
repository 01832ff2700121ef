//! Lists the tags of an object in sorted order.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::query::Resource;
use gantry_model::tags::TagObject;
use serde_json::json;

use super::record_typed_name;

/// Prints the object's tags, one per line.
///
/// # Errors
/// Fails if the object does not exist or the query fails.
pub(crate) async fn list(ctx: &mut Context<'_>, object: &TagObject) -> Result<(), CommandError> {
    record_typed_name(ctx, object);
    let client = ctx.client().await?;
    let mut tags: Vec<String> = match object {
        TagObject::Cluster => client.query_cluster().await?.cluster.tags,
        TagObject::Node(name) => query_tags(ctx, Resource::Node, name.as_str()).await?,
        TagObject::Instance(name) => query_tags(ctx, Resource::Instance, name.as_str()).await?,
        TagObject::Nodegroup(name) => query_tags(ctx, Resource::Group, name.as_str()).await?,
        TagObject::Network(name) => query_tags(ctx, Resource::Network, name.as_str()).await?,
    };
    tags.sort();
    if ctx.json() {
        ctx.set_document(json!({ "tags": tags }));
        return Ok(());
    }
    for tag in &tags {
        ctx.print_line(tag)?;
    }
    Ok(())
}

async fn query_tags(
    ctx: &mut Context<'_>,
    resource: Resource,
    name: &str,
) -> Result<Vec<String>, CommandError> {
    let names = [name.to_owned()];
    let rows: Vec<Vec<String>> = ctx.client().await?.list_column(resource, "tags", &names).await?;
    Ok(rows.concat())
}
