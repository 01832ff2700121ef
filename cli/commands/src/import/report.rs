//! What `gantry import` tells the operator before it copies anything.

use std::collections::BTreeSet;

use gantry_convert::{Import, Setting};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::output::escape::escape_controls;
use gantry_framework::output::table::{Column, format_plain_table};
use gantry_model::config::DiskTemplate;
use serde_json::json;

use super::Args;

/// The option that helps if the cluster's refusal has this word.
const ADVICE: [(&str, &str); 5] = [
    ("has no disks", "no disk of the source can be copied; --storage diskless imports the rest"),
    ("bridge", "--bridge FROM=BRIDGE or --network FROM=NETWORK connects the interfaces elsewhere"),
    ("machine_version", "-H kvm:machine_version=pc, or q35, takes the newest machine of the node"),
    ("cpu_type", "-H kvm:cpu_type=x86-64-v2 chooses a CPU model that most nodes have"),
    ("already in the cluster", "--name chooses another name"),
];

/// Prints the settings with the lost ones last, where the question follows.
pub(super) fn print_plan(
    ctx: &mut Context<'_>,
    args: &Args,
    import: &Import,
    template: DiskTemplate,
) -> Result<(), CommandError> {
    let mut settings: Vec<&Setting> = import.settings().iter().collect();
    settings.sort_by_key(|setting| setting.outcome);
    let row = |setting: &Setting| {
        [&setting.outcome.to_string(), &setting.name, &setting.detail]
            .map(|text| escape_controls(text))
            .into()
    };
    let rows: Vec<Vec<String>> = settings.into_iter().map(row).collect();
    let columns = ["Result", "Setting", "Details"].map(Column::left);
    for line in format_plain_table(&columns, &rows, true, None) {
        ctx.print_line(&line)?;
    }
    ctx.print_line("")?;
    let storages: BTreeSet<_> = import.disks().into_iter().map(|disk| disk.storage).collect();
    for storage in storages {
        let origin = storage.as_ref().map(|name| format!(" on {name}")).unwrap_or_default();
        let group = storage.and_then(|name| args.volume_group(&name));
        let group = group.map(|group| format!(", in volume group {group}")).unwrap_or_default();
        ctx.print_line(&format!("The disks{origin} are copied to storage {template}{group}."))?;
    }
    Ok(())
}

/// Prints a note of the cluster's plan, unless it only says how the job proceeds.
pub(super) fn print_note(ctx: &mut Context<'_>, note: &str) -> Result<(), CommandError> {
    match note.split_once(": ") {
        Some(("INFO", text)) => ctx.warn(&escape_controls(text)),
        Some(("WARNING", text)) => ctx.warn(&format!("Warning: {}", escape_controls(text))),
        _ => Ok(()),
    }
}

/// The cluster's messages name the options of `instance create`.
pub(super) fn add_advice(error: CommandError) -> CommandError {
    let text = error.fault().map(|fault| fault.one_line()).unwrap_or_default();
    match ADVICE.iter().find(|(word, _)| text.contains(word)) {
        Some((_, advice)) => error.hint(*advice),
        None => error,
    }
}

/// Adds the settings to what `--json` prints.
pub(super) fn extend_document(ctx: &mut Context<'_>, settings: &[Setting]) {
    if let Some(mut document) = ctx.take_document() {
        document["settings"] = json!(settings);
        ctx.set_document(document);
    }
}
