//! The `gantry instance batch-create` command.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::{follow_submitted, print_summary, run_one};
use gantry_framework::options::{Allocator, JobArgs, parse_allocator};
use gantry_model::opcodes::{InstanceMultiAlloc, OpRequest, fill_disk_template};
use serde_json::{Value, json};

/// The maximum size of the input file: several times the size of the largest batch.
const FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Create the instances that a file describes
///
/// The file is a JSON list. Each element has the fields of Ganeti's OP_INSTANCE_CREATE, such as
/// instance_name, disk_template, disks, nics, beparams and osparams. Either all instances name
/// their nodes (pnode), or none does; then the allocator places them together. Each instance is
/// created by a job of its own.
///
/// Example: gantry instance batch-create instances.json
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// File with the instances
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Allocator that chooses the nodes: hail (built in) or a program on the master
    #[arg(short = 'I', long, value_name = "NAME", value_parser = parse_allocator)]
    iallocator: Option<Allocator>,
    #[command(flatten)]
    job: JobArgs,
}

fn read_json(path: &Path) -> Result<Value, CommandError> {
    let name = path.display().to_string();
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path);
    file.and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)).map_err(
        |source| {
            let failure =
                Failure::File { action: "read the instances in", path: name.clone(), source };
            CommandError::new(CommandErrorKind::Failed, failure)
        },
    )?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(CommandError::argument(format!(
            "{name} is longer than {FILE_BYTES_MAX} bytes"
        )));
    }
    serde_json::from_slice(&bytes)
        .map_err(|error| CommandError::argument(format!("{name} is not valid JSON: {error}")))
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let instances = read_json(&args.file)?;
    let iallocator = args.iallocator.and_then(Allocator::into_name);
    let op_id = "OP_INSTANCE_MULTI_ALLOC";
    let mut fields = json!({ "OP_ID": op_id, "instances": instances, "iallocator": iallocator });
    if let Value::Object(fields) = &mut fields {
        fill_disk_template(op_id, fields, super::add::query_default_template(ctx).await?);
    }
    let parsed = OpRequest::from_ganeti(&fields)
        .map_err(|error| CommandError::argument(format!("{}: {error}", args.file.display())))?;
    let request = ctx.request(parsed.op, &args.job.op_options());
    let Some(end) = run_one(ctx, request, args.job.submit).await? else { return Ok(()) };
    let outcome = follow_submitted(ctx, &end).await;
    let failed = end.output::<InstanceMultiAlloc>()?.map(|batch| batch.failed);
    let failed: Vec<String> = failed.iter().flatten().map(ToString::to_string).collect();
    if failed.is_empty() || outcome.is_err() {
        let failure = |n_failed| format!("There were {n_failed} errors during the creation.");
        return print_summary(
            ctx,
            &args.job,
            outcome,
            "All instances created successfully.",
            failure,
        );
    }
    let text = format!("Failure: no node can take {}", failed.join(", "));
    Err(CommandError::new(CommandErrorKind::Failed, Failure::Message(text)))
}
