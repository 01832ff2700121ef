//! Command-line options that several tools share.

use std::path::PathBuf;

use clap::ValueHint;
use gantry_framework::error::CommandError;
use gantry_placement::balance::BalanceOptions;
use gantry_placement::cluster::{N1Rules, PrepareOptions};

use crate::output::error;

/// Options that control how verbose the output is.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(super) struct VerbosityArgs {
    /// Print more; can be repeated up to five times
    #[arg(short, long, action = clap::ArgAction::Count)]
    verbose: u8,
    /// Print less
    #[arg(short, long, action = clap::ArgAction::Count)]
    quiet: u8,
}

impl VerbosityArgs {
    /// The verbosity level; the default is 1.
    pub(super) fn level(self) -> i32 {
        1 + i32::from(self.verbose) - i32::from(self.quiet)
    }
}

/// Options that select the nodes and instances to consider, and set resource limits.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct LimitArgs {
    /// Treat this node as offline; can be repeated
    #[arg(short = 'O', long, value_name = "NODE")]
    pub(super) offline: Vec<String>,
    /// Maximum number of virtual CPUs per physical CPU of a node
    #[arg(long, value_name = "RATIO", value_parser = parse_positive)]
    max_cpu: Option<f64>,
    /// Fraction of each node's disk space that must stay free, from 0 to 1
    #[arg(long, value_name = "RATIO", default_value_t = 0.0, value_parser = parse_number)]
    min_disk: f64,
}

/// Options that restrict how instances may be moved.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct MoveArgs {
    /// Only move instances away from offline nodes
    #[arg(short = 'E', long)]
    evac_mode: bool,
    /// Do not copy disks; only migrate and fail over
    #[arg(long)]
    no_disk_moves: bool,
    /// Do not move running instances; only change their secondary nodes
    #[arg(long)]
    no_instance_moves: bool,
    /// Allow moves that should be avoided but are possible
    #[arg(long)]
    pub(super) ignore_soft_errors: bool,
    /// Only move these instances
    #[arg(long, value_name = "INSTANCE,...", value_delimiter = ',')]
    select_instances: Vec<String>,
    /// Do not move these instances
    #[arg(long, value_name = "INSTANCE,...", value_delimiter = ',')]
    exclude_instances: Vec<String>,
    /// Keep instances on different nodes if they share a tag with this prefix
    #[arg(long, value_name = "PREFIX,...", value_delimiter = ',')]
    exclusion_tags: Vec<String>,
}

/// Options that supply or ignore the load of instances.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct UtilisationArgs {
    /// Read the load of instances from this file: name, CPU, memory, disk, network
    #[arg(short = 'U', long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    dynu_file: Option<PathBuf>,
    /// Ignore the load of instances
    #[arg(long)]
    pub(super) ignore_dynu: bool,
}

/// Options that decide when balancing stops.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct StopArgs {
    /// Maximum number of moves, or of instances to place
    #[arg(short = 'l', long, value_name = "N", allow_negative_numbers = true)]
    pub(super) max_length: Option<i64>,
    /// Stop when the score is this close to its lower bound
    #[arg(
        short = 'e', long, value_name = "EPSILON", default_value_t = 1e-9,
        value_parser = parse_number
    )]
    pub(super) min_score: f64,
    /// Stop when a move improves the score by less than this, once the score is low
    #[arg(
        short = 'g', long, value_name = "DELTA", default_value_t = 1e-2,
        value_parser = parse_number
    )]
    min_gain: f64,
    /// Score below which --min-gain applies
    #[arg(long, value_name = "SCORE", default_value_t = 1e-1, value_parser = parse_number)]
    min_gain_limit: f64,
}

/// Why the value of a numeric option is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum NumberError {
    #[error("cannot parse string '{0}'")]
    Malformed(String),
    #[error("it cannot be below 0")]
    Negative,
    #[error("it has to be above 0")]
    NotPositive,
}

fn parse_number(text: &str) -> Result<f64, NumberError> {
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite());
    number.ok_or_else(|| NumberError::Malformed(text.to_owned()))
}

pub(super) fn parse_non_negative(text: &str) -> Result<f64, NumberError> {
    match parse_number(text)? {
        number if number >= 0.0 => Ok(number),
        _ => Err(NumberError::Negative),
    }
}

pub(super) fn parse_positive(text: &str) -> Result<f64, NumberError> {
    match parse_number(text)? {
        number if number > 0.0 => Ok(number),
        _ => Err(NumberError::NotPositive),
    }
}

impl StopArgs {
    /// The maximum number of moves or instances. A negative value means no limit.
    pub(super) fn n_max(&self) -> Option<usize> {
        self.max_length.and_then(|n| usize::try_from(n).ok())
    }
}

impl LimitArgs {
    pub(super) fn apply_to(&self, preparation: &mut PrepareOptions) {
        preparation.offline = self.offline.clone();
        preparation.vcpu_ratio = self.max_cpu;
        preparation.disk_reserve_ratio = self.min_disk;
    }
}

impl MoveArgs {
    pub(super) fn apply_to(&self, preparation: &mut PrepareOptions) {
        preparation.selected = self.select_instances.clone();
        preparation.excluded = self.exclude_instances.clone();
        preparation.exclusion_tags = self.exclusion_tags.clone();
    }

    pub(super) fn balance_options(&self, stop: &StopArgs, restricted: bool) -> BalanceOptions {
        BalanceOptions {
            disk_moves: !self.no_disk_moves,
            instance_moves: !self.no_instance_moves,
            restricted_migration: restricted,
            ignore_soft_errors: self.ignore_soft_errors,
            evacuate_only: self.evac_mode,
            gain_min: stop.min_gain,
            gain_min_applies_below: stop.min_gain_limit,
            optimum_tolerance: stop.min_score,
            n_moves_max: stop.n_max(),
        }
    }
}

impl UtilisationArgs {
    pub(super) fn apply_to(&self, preparation: &mut PrepareOptions) -> Result<(), CommandError> {
        preparation.ignore_utilisation = self.ignore_dynu;
        if let Some(path) = &self.dynu_file {
            let text = super::source::read_text(path)?;
            let parsed = gantry_placement::utilisation::read(&text);
            preparation.utilisation = parsed.map_err(|reason| {
                error(format_args!("can't parse utilisation data: {}: {reason}", path.display()))
            })?;
        }
        Ok(())
    }
}

/// The Ganeti version whose N+1 rules are used to evaluate the initial state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum RulesArg {
    /// Ganeti 3.0: uses the free memory that nodes report.
    #[value(name = "3.0")]
    V30,
    /// Ganeti 3.1: uses the memory that is not promised to any instance.
    #[default]
    #[value(name = "3.1")]
    V31,
}

impl From<RulesArg> for N1Rules {
    fn from(rules: RulesArg) -> Self {
        match rules {
            RulesArg::V30 => Self::V30,
            RulesArg::V31 => Self::V31,
        }
    }
}
