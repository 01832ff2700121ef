//! The `gantry instance batch-create` command.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::{follow_submitted, print_summary, run_one};
use gantry_framework::options::{Allocator, JobArgs, parse_allocator};
use gantry_model::opcodes::{InstanceMultiAlloc, OpRequest};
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

/// Converts sizes with units into numbers. An invalid size is left as it is, so that parsing the
/// opcode later reports it with its field name.
fn convert_sizes(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(convert_sizes),
        Value::Object(fields) => {
            for (key, value) in fields {
                let size = value
                    .as_str()
                    .and_then(|text| gantry_framework::parse::size::parse_size(text).ok());
                match (key.as_str(), size) {
                    ("size" | "memory" | "minmem" | "maxmem", Some(size)) => *value = json!(size),
                    ("disks" | "beparams", _) => convert_sizes(value),
                    _ => {}
                }
            }
        }
        _ => {}
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let mut instances = json!(read_json(&args.file)?);
    let iallocator = args.iallocator.and_then(Allocator::into_name);
    convert_sizes(&mut instances);
    let fields = json!({
        "OP_ID": "OP_INSTANCE_MULTI_ALLOC", "instances": instances, "iallocator": iallocator,
    });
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
