//! Interprets the arguments of a list command as names, globs or a filter.

use gantry_model::ids::JobId;
use gantry_model::query::{Filter, FilterValue, Pattern, PatternError};

use super::error::FilterError;
use super::grammar::parse_filter;

/// A single argument that contains one of these characters is a filter. Names never contain them.
const FILTER_CHARS: &[char] = &[
    '\t', '\n', '\u{b}', '\u{c}', '\r', ' ', '!', '"', '\'', '(', ')', '/', '<', '=', '>', '\\',
    '~',
];

/// A name that contains one of these characters is a glob.
const GLOB_CHARS: &[char] = &['*', '?'];

/// The rows that a list command selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowSelection {
    /// The rows with these names, all of which must exist. An empty list selects all rows.
    Names(Vec<String>),
    /// The rows that match the filter, possibly none.
    Filter(Filter),
}

/// How the rows of a resource are identified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowKey {
    /// By name. Globs are allowed.
    Name,
    /// By job ID.
    JobId,
}

/// An error in the arguments of a list command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RowSelectionError {
    /// `--filter` was given with no argument or with several.
    #[error("Exactly one argument must be given as a filter")]
    NotOneArgument,
    /// The filter has a syntax error.
    #[error("the filter cannot be read")]
    Filter(#[source] FilterError),
    /// An argument is not a job ID.
    #[error("Invalid job ID passed: {0:?} is not a job number")]
    InvalidJobId(String),
    /// A glob is invalid.
    #[error("the pattern {glob:?} cannot be used")]
    Glob {
        glob: String,
        #[source]
        source: PatternError,
    },
}

/// Parses the arguments of a list command. A single argument is a filter if `is_filter` is set or
/// if it cannot be a name. Otherwise the arguments are names or globs.
///
/// # Errors
/// A [`RowSelectionError`] if a filter, glob or job ID is invalid, or if `is_filter` is set without
/// exactly one argument.
pub fn parse_row_selection(
    args: &[String],
    is_filter: bool,
    key: RowKey,
) -> Result<RowSelection, RowSelectionError> {
    match args {
        [text] if is_filter || text.contains(FILTER_CHARS) => {
            return parse_filter(text).map(RowSelection::Filter).map_err(RowSelectionError::Filter);
        }
        _ if is_filter => return Err(RowSelectionError::NotOneArgument),
        _ => {}
    }
    match key {
        RowKey::JobId => match args.iter().find(|arg| arg.parse::<JobId>().is_err()) {
            Some(bad) => Err(RowSelectionError::InvalidJobId(bad.chars().take(80).collect())),
            None => Ok(RowSelection::Names(args.to_vec())),
        },
        RowKey::Name if args.iter().any(|arg| arg.contains(GLOB_CHARS)) => {
            let parts: Result<Vec<Filter>, _> = args.iter().map(|arg| name_filter(arg)).collect();
            parts.map(|parts| RowSelection::Filter(Filter::Any(parts)))
        }
        RowKey::Name => Ok(RowSelection::Names(args.to_vec())),
    }
}

fn name_filter(arg: &str) -> Result<Filter, RowSelectionError> {
    const FIELD: &str = "name";
    if !arg.contains(GLOB_CHARS) {
        return Ok(Filter::equal(FIELD, FilterValue::Text(arg.to_owned())));
    }
    let invalid = |source| RowSelectionError::Glob { glob: arg.to_owned(), source };
    let pattern = Pattern::from_glob(arg).map_err(invalid)?;
    Ok(Filter::Matches { field: FIELD.to_owned(), pattern })
}
