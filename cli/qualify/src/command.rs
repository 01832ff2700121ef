//! The command: it plans, uploads the images, runs the trials, cleans up and prints the report.

use std::ops::RangeInclusive;
use std::sync::atomic::AtomicU32;

use gantry_framework::confirm::confirm_or_abort;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::images::upload_location;
use gantry_model::messages::{FILE_CHUNK_BYTES, UploadImage, UploadStep};
use gantry_model::names::NodeName;
use gantry_model::opcodes::ImageAdd;
use gantry_model::units::{MiB, Millis};
use gantry_wire::ErrorChain;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::args::Args;
use crate::cleanup::{Cleaner, clean_up, find_nodes, find_runs, serve_as_cleaner};
use crate::image::{self, Image};
use crate::outcome::{Failure, Outcome};
use crate::plan::{Plan, Selection, make_plan};
use crate::report::{Naming, Report, format_progress, format_table};
use crate::run_id::RunId;
use crate::session::{Cluster, Session};
use crate::site::{Site, survey};
use crate::trials;

/// A guest keeps its data in memory, and must write them within the timeout.
const DATA_SIZES: RangeInclusive<MiB> = MiB(1)..=MiB(16 * 1024);

/// A guest waits up to 40 seconds for its first packet before it answers.
const TIMEOUTS: RangeInclusive<Millis> = Millis(60_000)..=Millis(24 * 3_600_000);

/// How many outcomes may wait to be printed before the trials wait too.
const UNPRINTED_OUTCOMES_MAX: usize = 64;

/// Runs `gantry cluster qualify`.
///
/// # Errors
/// If the options do not fit the cluster, a check fails, or something cannot be removed.
pub async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if let Some(run) = args.cleanup_after {
        return serve_as_cleaner(ctx, run).await;
    }
    if !DATA_SIZES.contains(&args.data_size) {
        return Err(CommandError::argument("--data-size must be from 1M to 16G"));
    }
    if !TIMEOUTS.contains(&args.timeout) {
        return Err(CommandError::argument("--timeout must be from 1 minute to 24 hours"));
    }
    let cluster = Cluster { client: ctx.client().await?, options: ctx.job_options() };
    if args.cleanup {
        return clean_up_earlier_runs(ctx, &cluster, args.force).await;
    }
    let site = survey(&cluster.client).await?;
    let refuse = |error| CommandError::argument(ErrorChain(&error).to_string());
    let selection = Selection::resolve(&site, &args).map_err(refuse)?;
    let plan = make_plan(&site, &selection).map_err(refuse)?;
    let images = build_images(&args, &plan).await;
    if args.plan {
        if let Err(reason) = images {
            ctx.warn(&format!("Warning: {reason}"))?;
        }
        return print_plan(ctx, &site, &plan);
    }
    for outcome in &plan.decided {
        ctx.warn(&format_progress(outcome, &site))?;
    }
    if plan.planned().is_empty() {
        return Err(CommandError::argument("nothing is left to test"));
    }
    let images = images.map_err(CommandError::failure)?;
    if !selection.fenced.is_empty() && !args.force {
        confirm_fencing(ctx, &site, &selection).await?;
    }
    for other in find_runs(&cluster.client).await? {
        ctx.warn(&format!(
            "Warning: qualification {other} is still running, or has left something; \
             `gantry cluster qualify --cleanup` removes it"
        ))?;
    }
    let job = Qualification { args: &args, cluster: &cluster, site: &site, selection: &selection };
    job.run(ctx, &plan, &images).await
}

async fn build_images(args: &Args, plan: &Plan) -> Result<Vec<Image>, String> {
    let describe = |error| format!("cannot build the test guest: {}", ErrorChain(&error));
    let mut images = Vec::new();
    for kind in plan.images() {
        let built = image::build(kind, args.kernel.as_deref(), args.data_size).await;
        images.push(built.map_err(describe)?);
    }
    Ok(images)
}

fn print_plan(ctx: &mut Context<'_>, site: &Site, plan: &Plan) -> Result<(), CommandError> {
    let checks = [plan.planned(), plan.decided.clone()].concat();
    if ctx.json() {
        ctx.set_document(json!({ "checks": checks }));
        return Ok(());
    }
    format_table(&checks, Naming::Names(site)).iter().try_for_each(|line| ctx.print_line(line))
}

async fn confirm_fencing(
    ctx: &mut Context<'_>,
    site: &Site,
    selection: &Selection,
) -> Result<(), CommandError> {
    let names = selection.fenced.iter().map(|node| site.node(*node).name.as_str());
    let question = format!(
        "This cuts the power of {}, and of everything else that runs there, such as Ceph.\n\
         If a controller's address is wrong, it cuts the power of another machine.\n\
         While a master candidate is off, another node may get its role and the keys. Continue?",
        Vec::from_iter(names).join(", ")
    );
    confirm_or_abort(ctx, &question, "Test the cluster, and switch these nodes off and on").await
}

async fn clean_up_earlier_runs(
    ctx: &mut Context<'_>,
    cluster: &Cluster,
    is_forced: bool,
) -> Result<(), CommandError> {
    let runs = find_runs(&cluster.client).await?;
    ctx.set_document(json!({ "runs": Vec::from_iter(runs.iter().map(RunId::to_string)) }));
    if runs.is_empty() {
        return ctx.print_message("No qualification has left anything.");
    }
    let mut is_complete = true;
    for run in runs {
        let nodes = find_nodes(&cluster.client, run).await?;
        let nodes = Vec::from_iter(nodes.iter().map(NodeName::as_str)).join(", ");
        if !is_forced {
            confirm_cleanup(ctx, run, &nodes).await?;
        }
        if !nodes.is_empty() {
            ctx.warn(&format!("Switching on {nodes}, which qualification {run} was testing"))?;
        }
        match clean_up(cluster, run).await {
            Ok(()) => ctx.print_message(&format!("Removed what qualification {run} had left."))?,
            Err(failure) => {
                is_complete = false;
                ctx.warn(&format!("The cleanup of {run} is incomplete: {}", describe(&failure)))?;
            }
        }
    }
    if !is_complete {
        return Err(CommandError::failure("something is left; repair that, and try again"));
    }
    Ok(())
}

async fn confirm_cleanup(
    ctx: &mut Context<'_>,
    run: RunId,
    nodes: &str,
) -> Result<(), CommandError> {
    let mut question = format!("Remove the instances, backups and images {}*", run.name_prefix());
    if !nodes.is_empty() {
        question += &format!(", and switch on {nodes} and put it back into service");
    }
    question += "? If that qualification is still running, it fails.";
    confirm_or_abort(ctx, &question, "Clean up").await
}

fn describe(Failure { problem, details }: &Failure) -> String {
    if details.is_empty() { problem.to_string() } else { format!("{problem}: {details}") }
}

struct Qualification<'a> {
    args: &'a Args,
    cluster: &'a Cluster,
    site: &'a Site,
    selection: &'a Selection,
}

impl Qualification<'_> {
    /// The errors name nothing, because `--json` adds them to the report.
    async fn run(
        &self,
        ctx: &mut Context<'_>,
        plan: &Plan,
        images: &[Image],
    ) -> Result<(), CommandError> {
        let started_at = Instant::now();
        let run = RunId::generate();
        let cleaner = Cleaner::start(ctx, run)?;
        ctx.hint_if_interrupted = Some("the test guests are removed in the background".to_owned());
        let n_checks = plan.planned().len();
        ctx.warn(&format!("Running {n_checks} checks with guests called {}N", run.name_prefix()))?;

        let outcomes = match self.upload(run, images).await {
            Ok(()) => Some(self.run_trials(ctx, run, plan, images).await?),
            Err(failure) => {
                ctx.warn(&describe(&failure))?;
                None
            }
        };
        ctx.warn("Cleaning up")?;
        let cleaned = clean_up(self.cluster, run).await;
        cleaner.dismiss().await;
        if let Err(failure) = &cleaned {
            ctx.warn(&format!("The cleanup is incomplete, because {}", describe(failure)))?;
            ctx.warn("Repair that, and run `gantry cluster qualify --cleanup`.")?;
        }
        let outcomes = outcomes.ok_or_else(|| CommandError::failure("cannot add the images"))?;

        let checks = [plan.decided.clone(), outcomes].concat();
        let seconds = started_at.elapsed().as_secs();
        let report = Report::new(self.site, checks, self.args.data_size, seconds);
        if ctx.json() {
            ctx.set_document(json!(report));
        } else {
            report.to_lines().iter().try_for_each(|line| ctx.print_line(line))?;
        }
        if !report.passed {
            let n_failed = report.n_failed();
            return Err(CommandError::failure(format!("{n_failed} of the checks failed")));
        }
        cleaned.map_err(|_| CommandError::failure("the checks passed, but the cleanup failed"))
    }

    async fn upload(&self, run: RunId, images: &[Image]) -> Result<(), Failure> {
        let client = &self.cluster.client;
        let master = client.query_cluster().await?.master;
        for image in images {
            let upload = run.upload_id(image.kind);
            let offsets = (0..).step_by(FILE_CHUNK_BYTES);
            let chunks = offsets.zip(image.bytes.chunks(FILE_CHUNK_BYTES));
            let appends =
                chunks.map(|(offset, bytes)| UploadStep::Append { offset, bytes: bytes.into() });
            for step in Vec::from_iter(appends.chain([UploadStep::Finish])) {
                client.upload_image(master.uuid, &UploadImage { upload, step }).await?;
            }
            let op = ImageAdd {
                image_name: run.image_name(image.kind),
                source: upload_location(upload),
                node_name: Some(master.name.clone()),
                checksum: None,
                checksums: None,
                signature: None,
                keyring: None,
                no_verify: false,
            };
            self.cluster.execute(op).await?;
        }
        Ok(())
    }

    async fn run_trials(
        &self,
        ctx: &mut Context<'_>,
        run: RunId,
        plan: &Plan,
        images: &[Image],
    ) -> Result<Vec<Outcome>, CommandError> {
        let (sender, mut receiver) = mpsc::channel(UNPRINTED_OUTCOMES_MAX);
        let session = Session {
            cluster: self.cluster,
            run,
            site: self.site,
            selection: self.selection,
            layouts: images.iter().map(|image| (image.kind, image.layout)).collect(),
            data_size: self.args.data_size,
            timeout: self.args.timeout.into(),
            n_guests: AtomicU32::new(0),
            outcomes: sender,
        };
        // Dropping the session closes the channel.
        let testing = async move {
            trials::run_all(&session, plan, self.args.parallel).await;
            Ok(())
        };
        let printing = async {
            let n_checks = plan.planned().len();
            let mut outcomes = Vec::new();
            while let Some(outcome) = receiver.recv().await {
                let line = format_progress(&outcome, self.site);
                outcomes.push(outcome);
                ctx.warn(&format!("[{}/{n_checks}] {line}", outcomes.len()))?;
            }
            Ok(outcomes)
        };
        tokio::try_join!(testing, printing).map(|((), outcomes)| outcomes)
    }
}
