//! `gantry export`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::messages::InstanceScope;
use gantry_model::names::{ManifestName, ProjectName};
use serde_json::json;

/// Describe the cluster in a file for `gantry apply`
///
/// Applying that file changes nothing. It has no secrets and no data of disks; for those, see
/// `gantry backup`.
///
/// Example: gantry export --name site
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name that tells the file from others; the default is the cluster's, or PROJECT-instances
    #[arg(long, value_name = "NAME")]
    name: Option<ManifestName>,
    /// Describe only the instances of this project
    #[arg(long, value_name = "PROJECT")]
    project: Option<ProjectName>,
    /// Print the JSON Schema of such files, for editors
    #[arg(long, conflicts_with_all = ["name", "project"])]
    schema: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if args.schema {
        let schema = gantry_manifest::schema::manifest_schema();
        let text = format!("{schema:#}\n");
        return print(ctx, schema, &text);
    }
    let scope = args.project.clone().map_or(InstanceScope::All, InstanceScope::Project);
    let configuration = ctx.client().await?.query_configuration(scope).await?;
    let mut manifest = match args.project {
        Some(project) if !configuration.projects.contains_key(&project) => {
            return Err(CommandError::argument(format!("there is no project {project}")));
        }
        Some(project) => gantry_manifest::export_instances(&project, &configuration),
        None => gantry_manifest::export(configuration.cluster.name.to_string(), &configuration),
    };
    manifest.name = args.name.map_or(manifest.name, String::from);
    let text = serde_saphyr::to_string(&manifest).map_err(CommandError::failure)?;
    print(ctx, json!(manifest), &text)
}

fn print(
    ctx: &mut Context<'_>,
    document: serde_json::Value,
    text: &str,
) -> Result<(), CommandError> {
    ctx.set_document(document);
    if ctx.json() { Ok(()) } else { ctx.print(text) }
}
