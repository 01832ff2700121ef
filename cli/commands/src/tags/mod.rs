//! The shared implementation of `add-tags`, `remove-tags` and `list-tags`.
//!
//! Each kind of object defines its own arguments, for example in `cluster/tags.rs`.

mod add;
mod list;
mod remove;

use std::io::BufRead as _;
use std::path::{Path, PathBuf};

pub(crate) use add::add;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::options::JobArgs;
use gantry_model::query::Resource;
use gantry_model::tags::{TAG_BYTES_MAX, TAGS_MAX, TagObject};
pub(crate) use list::list;
pub(crate) use remove::remove;
use tokio::io::AsyncReadExt as _;

/// The maximum size of a `--from` file: the most tags that an object can have, with line endings.
const LIST_BYTES_MAX: usize = TAGS_MAX * (TAG_BYTES_MAX + 2);

/// The tags to change, and the options for submitting the job.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TagsArgs {
    /// Tags; letters, digits and .+*/:@-_ are allowed
    #[arg(value_name = "TAG")]
    tags: Vec<String>,
    /// Read more tags from this file, one per line; `-` is standard input
    #[arg(long = "from", value_name = "FILE")]
    from: Option<PathBuf>,
    #[command(flatten)]
    job: JobArgs,
}

impl TagsArgs {
    /// Returns the tags from the command line and from the `--from` file.
    async fn collect_tags(&mut self, ctx: &mut Context<'_>) -> Result<Vec<String>, CommandError> {
        let mut tags = std::mem::take(&mut self.tags);
        if let Some(path) = &self.from {
            tags.extend(read_list(ctx, path).await?);
        }
        Ok(tags)
    }
}

/// Reads the lines of a file and trims each one.
async fn read_list(ctx: &mut Context<'_>, path: &Path) -> Result<Vec<String>, CommandError> {
    let failed = |source| {
        let failure =
            Failure::File { action: "read the tags in", path: path.display().to_string(), source };
        CommandError::new(CommandErrorKind::Failed, failure)
    };
    let mut bytes = Vec::new();
    let limit = u64::try_from(LIST_BYTES_MAX).unwrap_or(u64::MAX) + 1;
    if path == Path::new("-") {
        let mut input = (&mut ctx.io.stdin).take(limit);
        input.read_to_end(&mut bytes).await.map_err(failed)?;
    } else {
        let file = tokio::fs::File::open(path).await.map_err(failed)?;
        file.take(limit).read_to_end(&mut bytes).await.map_err(failed)?;
    }
    if bytes.len() > LIST_BYTES_MAX {
        let text = format!(
            "{} is longer than {LIST_BYTES_MAX} bytes, more than the tags of one object can take \
             up",
            path.display()
        );
        return Err(CommandError::argument(text));
    }
    let lines = bytes.lines().map(|line| line.map(|line| line.trim().to_owned()));
    lines.collect::<Result<_, _>>().map_err(failed)
}

/// Records the object's name, so that an error can suggest similar names if it does not exist.
fn record_typed_name(ctx: &mut Context<'_>, object: &TagObject) {
    match object {
        TagObject::Node(name) => ctx.record_typed_names(Resource::Node, &[name.to_string()]),
        TagObject::Instance(name) => {
            ctx.record_typed_names(Resource::Instance, &[name.to_string()]);
        }
        TagObject::Nodegroup(name) => ctx.record_typed_names(Resource::Group, &[name.to_string()]),
        TagObject::Network(name) => ctx.record_typed_names(Resource::Network, &[name.to_string()]),
        TagObject::Cluster => {}
    }
}
