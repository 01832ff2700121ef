//! `gantry apply`

use std::path::PathBuf;

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::workflows::{check_succeeded, follow_workflow, job_defaults, start_workflow};
use gantry_manifest::compare::{Comparison, Options};
use gantry_manifest::{Proposal, ProposalError};
use gantry_model::messages::InstanceScope;
use gantry_model::workflows::WorkflowSpec;
use serde_json::json;

use super::file::ManifestFile;
use super::plan;

/// Make the cluster match a file
///
/// The file describes instances, networks, rule sets, images, projects and backup schedules.
/// What it leaves out stays as it is. You see one plan for all changes before any is made.
/// `gantry export` writes such a file.
///
/// Example: gantry apply -f cluster.yaml
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// File in YAML or JSON; - reads standard input
    #[arg(short, long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    file: PathBuf,
    /// Also delete what this file has created and no longer describes
    #[arg(long)]
    prune: bool,
    /// Show the plan, and change nothing
    #[arg(long, conflicts_with = "check")]
    plan: bool,
    /// List the differences, and exit with status 3 if there are any
    #[arg(long)]
    check: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    // Reading a large file takes as long as reading the cluster, so both happen at once.
    let path = args.file.clone();
    let reading = std::thread::spawn(move || ManifestFile::read(&path));
    let client = ctx.client().await;
    let configuration = match &client {
        Ok(client) => Some(client.query_configuration(InstanceScope::All).await),
        Err(_) => None,
    };
    let file = reading.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    let client = client?;
    let configuration = configuration.expect("there is a client")?;

    let options = Options { prune: args.prune, project: None };
    let comparison = gantry_manifest::compare(&file.manifest, &configuration, &options);
    let comparison = comparison.map_err(|errors| file.explain(errors))?;
    if args.check {
        return check(ctx, &comparison);
    }
    let proposal = Proposal::new(&client, &file.manifest, &comparison, None).await;
    let Proposal { spec, mut plan } = proposal.map_err(|error| match error {
        ProposalError::Refused(refused) => {
            file.explain(refused.into_iter().map(|(error, _)| error))
        }
        ProposalError::Client(error) => error.into(),
    })?;
    plan::show(ctx, &plan)?;
    if args.plan || spec.changes.is_empty() {
        return Ok(());
    }
    confirm_or_abort(ctx, "Make these changes?", "Apply the file").await?;
    let workflow = start_workflow(ctx, WorkflowSpec::Apply(spec), job_defaults(ctx)).await?;
    let summary = follow_workflow(ctx, workflow, 0).await?;
    plan.workflow = Some(workflow.0);
    ctx.set_document(json!(plan));
    check_succeeded(&summary)
}

fn check(ctx: &mut Context<'_>, comparison: &Comparison) -> Result<(), CommandError> {
    plan::show(ctx, &Proposal::unchecked(comparison, None).plan)?;
    if comparison.differences.is_empty() {
        return Ok(());
    }
    let text = format!("{} object(s) differ from the file", comparison.differences.len());
    Err(CommandError::new(CommandErrorKind::Drift, Failure::Message(text)))
}
