//! The `gantry bin` commands, and what other commands need to know about the bin.

pub(crate) mod list;
pub(crate) mod purge;
pub(crate) mod restore;

use gantry_framework::context::Context;
use gantry_framework::dialect::Dialect;
use gantry_framework::error::CommandError;
use gantry_model::config::bin::{BinContent, BinEntry};

/// The value of `use_bin` for a command with the option `--purge`.
pub(crate) fn use_bin(dialect: Dialect, purge: bool) -> Option<bool> {
    (purge || dialect == Dialect::Gantry).then_some(!purge)
}

/// Whether a deletion with this value of `use_bin` would keep the data.
pub(crate) async fn keeps_data(
    ctx: &mut Context<'_>,
    use_bin: Option<bool>,
) -> Result<bool, CommandError> {
    // Ganeti's question is about the worst case, and its scripts expect no further request.
    if use_bin != Some(true) {
        return Ok(false);
    }
    Ok(ctx.client().await?.query_cluster().await?.cluster.settings.bin.takes(use_bin))
}

/// The start of its UUID, which is enough to name an entry.
fn short_id(entry: &BinEntry) -> String {
    format!("{:08x}", entry.uuid.as_fields().0)
}

/// Such as `instance web1` or `disk data of web1`.
pub(crate) fn describe(entry: &BinEntry) -> String {
    match &entry.content {
        BinContent::Instance { .. } => format!("instance {}", entry.instance),
        BinContent::Disk { index, name, .. } => {
            let disk = name.clone().unwrap_or_else(|| index.to_string());
            format!("disk {disk} of {}", entry.instance)
        }
    }
}

/// Finds an entry by its id or UUID, or an instance by the full name that it had.
fn find<'a>(bin: &'a [BinEntry], key: &str) -> Result<&'a BinEntry, CommandError> {
    let key = key.to_lowercase();
    let is_named = |entry: &&BinEntry| {
        let has_name = matches!(&entry.content, BinContent::Instance { name_in_bin, .. }
            if entry.instance.as_str() == key || name_in_bin.as_str() == key
                || name_in_bin.as_str().starts_with(&format!("deleted-{key}.")));
        has_name || short_id(entry) == key || entry.uuid.to_string() == key
    };
    let error = match Vec::from_iter(bin.iter().filter(is_named))[..] {
        [entry] => return Ok(entry),
        [] => CommandError::failure(format!("the bin has no instance or id {key}")),
        _ => CommandError::failure(format!("the bin has several instances {key}; give an id")),
    };
    Err(error.hint("`gantry bin list` shows what it has"))
}
