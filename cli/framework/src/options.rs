//! Options that many commands share, mainly for submitting jobs and formatting lists.

use std::path::PathBuf;

use clap::ValueEnum;
use gantry_model::search_paths::is_program_name;
use gantry_model::units::MiB;

use crate::context::Context;
use crate::output::cells::ListStyle;
use crate::output::info::Info;
use crate::parse::ParseError;
use crate::parse::size::Unit;

/// Options that every command has.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Global options")]
pub struct GlobalArgs {
    /// Use the credentials and the daemon of this state directory
    ///
    /// The default is the value of GANTRY_STATE_DIR, or else /var/lib/gantry.
    #[arg(long, global = true, value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
    /// Send the command to the daemon at HOST:PORT instead of the local one
    ///
    /// Any node answers queries. To change something, ask a master candidate.
    #[arg(long, global = true, value_name = "HOST:PORT")]
    pub endpoint: Option<String>,
    /// Log debug messages to standard error; repeat for more
    #[arg(short, long, global = true, action = clap::ArgAction::Count)]
    pub debug: u8,
    /// Reason, recorded with the jobs
    #[arg(long, global = true, value_name = "TEXT")]
    pub reason: Option<String>,
    /// Print one JSON document instead of text
    #[arg(long, global = true)]
    pub json: bool,
    /// `--yes`, which only `gantry` has: every question counts as answered with yes.
    #[arg(skip)]
    pub yes: bool,
}

/// The priority of a job, as given on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Priority {
    /// After all other jobs (10).
    Low,
    /// The usual priority (0).
    Normal,
    /// Before all other jobs (-10).
    High,
}

impl Priority {
    /// The numeric opcode priority. Lower numbers run first.
    #[must_use]
    pub fn number(self) -> i8 {
        match self {
            Self::Low => 10,
            Self::Normal => 0,
            Self::High => -10,
        }
    }
}

/// The value of a yes/no option, as in Ganeti.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Choice {
    /// It is so.
    Yes,
    /// It is not.
    No,
}

/// Options that control whether a job is submitted and whether the command waits for it.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct SubmitArgs {
    /// Submit the job and return without waiting for it
    #[arg(long)]
    pub submit: bool,
    /// Print the job number on standard output
    #[arg(long)]
    pub print_jobid: bool,
    /// Show what the job would do, but do not submit it
    #[arg(long, conflicts_with_all = ["submit", "print_jobid"])]
    pub plan: bool,
    #[arg(skip)]
    pub ignores_drain: bool,
}

/// The `--dry-run` option.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct DryRunArgs {
    /// Check whether the job can be done, but do not do it
    #[arg(long)]
    pub dry_run: bool,
}

/// The `--priority` option.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct PriorityArgs {
    /// Priority of the job
    #[arg(long, value_enum, default_value_t = Priority::Normal)]
    pub priority: Priority,
}

/// `--priority` of a command that is a job only in Ganeti.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct IgnoredPriorityArgs {
    /// Ignored: the command waits for no locks
    #[arg(long, value_enum, hide = true)]
    priority: Option<Priority>,
}

/// The submission, dry-run and priority options of a command that submits a job.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct JobArgs {
    /// Whether to submit the job and wait for it.
    #[command(flatten)]
    pub submit: SubmitArgs,
    /// Whether to only check the job.
    #[command(flatten)]
    pub dry_run: DryRunArgs,
    /// The job's priority.
    #[command(flatten)]
    pub priority: PriorityArgs,
}

/// The command-line options that are copied into every opcode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpOptions {
    /// Stop after the prerequisite check.
    pub dry_run: bool,
    /// Lower numbers run first.
    pub priority: i8,
}

impl JobArgs {
    /// False for `--plan` and `--dry-run`, which need no confirmation.
    pub fn takes_effect(&self) -> bool {
        !self.submit.plan && !self.dry_run.dry_run
    }

    /// The options to copy into each opcode.
    #[must_use]
    pub fn op_options(&self) -> OpOptions {
        OpOptions { dry_run: self.dry_run.dry_run, priority: self.priority.priority.number() }
    }
}

/// Options that control the output of a list command.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ListArgs {
    /// Do not print the header line
    #[arg(long)]
    pub no_headers: bool,
    /// Separate values with this text instead of aligning them
    #[arg(long, value_name = "TEXT")]
    pub separator: Option<String>,
    /// Fields to show; with + in front, they are added to the default fields
    ///
    /// In lists of the cluster's objects, FIELD=TEXT gives a column another heading, and tag/KEY
    /// shows the values of tags of the form KEY:VALUE.
    #[arg(short = 'o', long, value_name = "FIELDS")]
    pub output: Option<String>,
    /// Print words instead of symbols for missing values
    #[arg(short, long)]
    pub verbose: bool,
}

/// Options that select the rows of a list, by name or with a filter.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct FilterArgs {
    /// Treat the argument as a filter, even if it could be a name
    ///
    /// An argument that contains a space, a quote, a parenthesis or an operator is always a filter.
    /// The operators == != < <= > >= compare fields with numbers and quoted texts; =~ and !~ match
    /// regular expressions, as in name =~ m/^web/i; =* and !* match patterns, as in name =* "web*".
    /// `"text" in field` searches a list. A field on its own matches if it is true. Combine
    /// conditions with and, or, not and parentheses.
    #[arg(short = 'F', long = "filter")]
    pub force_filter: bool,
}

/// The option that prints the numbers in an object's details as Roman numerals.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct RomanArgs {
    /// Print integers as Roman numerals
    #[arg(long)]
    pub roman: bool,
}

impl RomanArgs {
    /// Converts the numbers in `info` to Roman numerals if `--roman` was given.
    #[must_use]
    pub fn apply(self, info: Info) -> Info {
        if self.roman { info.into_roman() } else { info }
    }
}

/// Formatting options for tables that do not list cluster objects.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct HeaderArgs {
    /// Do not print the header line
    #[arg(long)]
    pub no_headers: bool,
    /// Separate values with this text instead of aligning them
    #[arg(long, value_name = "TEXT")]
    pub separator: Option<String>,
}

/// Options of the commands that list fields.
#[derive(Clone, Debug, clap::Args)]
pub struct FieldsArgs {
    /// Only these
    #[arg(value_name = "FIELD")]
    pub fields: Vec<String>,
    #[command(flatten)]
    pub headers: HeaderArgs,
}

/// The option that selects the unit for sizes.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct UnitsArgs {
    /// Unit of sizes: MiB (m), GiB (g), TiB (t), or the best one for each size (h)
    ///
    /// The default is h, or m with --separator.
    #[arg(long, value_enum, ignore_case = true)]
    pub units: Option<Unit>,
}

impl ListArgs {
    /// The list style that these options select.
    #[must_use]
    pub fn style(&self, units: UnitsArgs, ctx: &Context<'_>) -> ListStyle {
        // As in Ganeti, an empty separator does not change the default unit.
        let is_machine_readable = self.separator.as_ref().is_some_and(|text| !text.is_empty());
        let default_unit = if is_machine_readable { Unit::M } else { Unit::H };
        ListStyle {
            headers: !self.no_headers,
            separator: self.separator.clone(),
            unit: units.units.unwrap_or(default_unit),
            verbose: self.verbose,
            time_zone: ctx.io.time_zone,
            dialect: ctx.dialect,
            resource: None,
        }
    }

    /// The fields to query: the default fields, those in `--output`, or both if `--output` starts
    /// with `+`. `all` yields an empty list, which queries every field.
    #[must_use]
    pub fn fields(&self, default: &[&str]) -> Vec<String> {
        let split = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
        match self.output.as_deref() {
            None => default.iter().map(|&field| field.to_owned()).collect(),
            Some("all") => Vec::new(),
            Some(text) => match text.strip_prefix('+') {
                Some(extra) => {
                    let extra = split(extra);
                    default.iter().map(|&field| field.to_owned()).chain(extra).collect()
                }
                None => split(text),
            },
        }
    }
}

/// Parses a disk size for clap.
///
/// # Errors
/// If `text` is not a size greater than 0.
pub fn parse_size_argument(text: &str) -> Result<MiB, ParseError> {
    crate::parse::disk::parse_disk_size(text)
}

/// Whether `name` is a valid allocator name. A name that starts with `-` is taken for an option.
pub fn is_allocator(name: &str) -> bool {
    is_program_name(name) && !name.starts_with('-')
}

/// An instance allocator selected on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Allocator {
    /// The cluster's default allocator, written as `.`.
    Default,
    Named(String),
}

impl Allocator {
    /// The name for an opcode field. `None` selects the cluster's default.
    pub fn into_name(self) -> Option<String> {
        match self {
            Self::Default => None,
            Self::Named(name) => Some(name),
        }
    }
}

/// Parses an allocator name for clap.
///
/// # Errors
/// If `text` is neither `.` nor a valid program name.
pub fn parse_allocator(text: &str) -> Result<Allocator, ParseError> {
    match text {
        "." => Ok(Allocator::Default),
        name if is_allocator(name) => Ok(Allocator::Named(name.to_owned())),
        _ => Err(ParseError::new("allocator", text, ALLOCATOR_NAME)),
    }
}

/// Describes valid allocator names in error messages.
pub const ALLOCATOR_NAME: &str = "the name of a program, without a path or a dot";

#[cfg(test)]
mod tests {
    use super::*;

    // covers: C206
    #[test]
    fn a_plus_adds_to_the_default_fields() {
        let fields = |output: Option<&str>| {
            let args = ListArgs { output: output.map(str::to_owned), ..ListArgs::default() };
            args.fields(&["id", "status"])
        };
        assert_eq!(fields(None), ["id", "status"]);
        assert_eq!(fields(Some("a,b")), ["a", "b"]);
        assert_eq!(fields(Some("+a,b")), ["id", "status", "a", "b"]);
        assert_eq!(fields(Some("+all")), ["id", "status", "all"]);
        assert_eq!(fields(Some("all")), Vec::<String>::new());
    }

    // covers: Q30
    #[test]
    fn priorities_have_ganetis_numbers() {
        let numbers: Vec<i8> =
            Priority::value_variants().iter().map(|priority| priority.number()).collect();
        assert_eq!(numbers, [10, 0, -10]);
    }
}
