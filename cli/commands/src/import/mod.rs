//! The `gantry import` command.

mod options;
mod report;

use gantry_convert::{ConvertError, Event, Import, Outcome, Source, SourceDisk};
use gantry_framework::confirm::confirm;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::{LocalProgress, run_job};
use gantry_framework::options::SubmitArgs;
use gantry_model::opcodes::{InstanceCreate, InstanceStartup, NewJob};
use gantry_model::search_paths::export_dir;

pub(crate) use self::options::Args;
use crate::ovf::{bug, convert_error};

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let options = args.import_options()?;
    let source = args.source.clone();
    let exports = export_dir(&ctx.state_dir());
    let opened = tokio::task::spawn_blocking(move || Import::open(&source, &options, &exports));
    let import = opened.await.map_err(bug)?.map_err(convert_error)?;
    let create = args.build_opcode(ctx, &import).await?;
    let settings = import.settings().to_vec();
    report::print_plan(ctx, &args, &import, create.disk_template)?;

    let planned = plan(ctx, &args, &import, &create).await.map_err(report::add_advice);
    if args.plan {
        report::extend_document(ctx, &settings);
        return planned;
    }
    planned?;
    let question = if settings.iter().any(|setting| setting.outcome == Outcome::Lost) {
        format!("Import {} without what is listed as lost?", import.name())
    } else {
        format!("Import {}?", import.name())
    };
    if !confirm(ctx, &question, "Copy the disks, and create the instance").await? {
        return Err(CommandError::new(CommandErrorKind::Declined, Failure::Declined));
    }

    let export = import.export_name().clone();
    let advice = format!(
        "the same command continues the import, and `gantry backup delete-export {export}` \
         removes what it has copied"
    );
    let dir = import.export_dir();
    let advise = |error: CommandError| if dir.exists() { error.hint(&advice) } else { error };
    let disks = copy(ctx, import).await?.map_err(|error| advise(convert_error(error)))?;
    let name = create.instance_name.clone();
    let create = InstanceCreate {
        src_path: Some(export.to_string()),
        remove_export: true,
        disks: args.disk_requests(&disks)?,
        ..create
    };
    let options = args.op_options();
    let mut ops = vec![ctx.request(create, &options)];
    ops.extend(args.start.then(|| ctx.request(InstanceStartup::new(name.clone()), &options)));
    let created = run_job(ctx, ops, SubmitArgs::default()).await;
    report::extend_document(ctx, &settings);
    created.map_err(advise)?;
    print_next_steps(ctx, &args, name.as_str())
}

/// Lets the cluster check the instance before the disks are copied. With `--plan`, prints its plan.
async fn plan(
    ctx: &mut Context<'_>,
    args: &Args,
    import: &Import,
    create: &InstanceCreate,
) -> Result<(), CommandError> {
    let preview = import.preview().map_err(convert_error)?;
    let create = InstanceCreate {
        src_path: Some(preview.dir_name()),
        disks: args.disk_requests(&import.disks())?,
        ..create.clone()
    };
    let client = ctx.client().await?;
    // Only for a start does the node check its bridges, machine types and CPU models.
    if !args.no_start_check {
        let start = InstanceCreate { start: true, ..create.clone() };
        client.plan(NewJob { ops: vec![ctx.request(start, &args.op_options())] }).await?;
    }
    let ops = vec![ctx.request(create, &args.op_options())];
    if args.plan {
        return run_job(ctx, ops, SubmitArgs { plan: true, ..SubmitArgs::default() })
            .await
            .map(drop);
    }
    let plan = client.plan(NewJob { ops }).await?;
    // The cluster may change more, such as the identity of a machine that it already has.
    for note in plan.ops.iter().flat_map(|op| &op.notes) {
        report::print_note(ctx, note)?;
    }
    Ok(())
}

/// The outer error is one of the terminal.
async fn copy(
    ctx: &mut Context<'_>,
    import: Import,
) -> Result<Result<Vec<SourceDisk>, ConvertError>, CommandError> {
    let mut bar = LocalProgress::default();
    let mut shown = Ok(());
    let copied = import.copy(|event| {
        let printed = match event {
            Event::Copied(progress) => bar.show(ctx, progress),
            Event::Progress(line) | Event::Change(line) => ctx.warn(&line),
            Event::Warning(line) => ctx.warn(&format!("Warning: {line}")),
        };
        if shown.is_ok() {
            shown = printed;
        }
    });
    let copied = copied.await;
    shown.and(ctx.clear_status()).map(|()| copied)
}

fn print_next_steps(ctx: &mut Context<'_>, args: &Args, name: &str) -> Result<(), CommandError> {
    ctx.print_line(&match &args.source {
        Source::Proxmox { vmid, .. } => format!(
            "Guest {vmid} is unchanged, and must not start again: run `qm set {vmid} --onboot 0` \
             on its host, and take it out of HA."
        ),
        Source::Path(_) => {
            "The original is unchanged, and must not run beside its copy.".to_owned()
        }
    })?;
    if args.start {
        Ok(())
    } else {
        ctx.print_line(&format!("Start it with `gantry instance start {name}`."))
    }
}
