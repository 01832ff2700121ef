//! The two ways in which commands are spelled and answer.

use gantry_client::wording::with_gantry_names;
use gantry_client::wording::{field_name, job_title};

use crate::io::Io;
use crate::program::Program;

/// With the value `ganeti`, this variable gives `gantry` the dialect of the `gnt-*` commands.
pub const DIALECT_VARIABLE: &str = "GANTRY_DIALECT";

/// Selects the names of commands and options, and the form of tables and errors. Both dialects
/// send the same requests, except that only `gantry` asks for the bin. They have the same exit
/// codes when a request fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// For people: the same verbs for each noun, words and units, and errors in one sentence.
    Gantry,
    /// For Ganeti's scripts, byte for byte.
    Ganeti,
}

/// [`DIALECT_VARIABLE`] has an invalid value.
#[derive(Debug, thiserror::Error)]
#[error("{DIALECT_VARIABLE} must be gantry or ganeti")]
pub struct UnknownDialect;

impl Dialect {
    /// Returns the dialect of `program` in this environment.
    ///
    /// # Errors
    /// If the program is `gantry`, and [`DIALECT_VARIABLE`] names no dialect.
    pub fn of(program: Program, io: &Io) -> Result<Self, UnknownDialect> {
        if program != Program::Gantry {
            return Ok(Self::Ganeti);
        }
        match io.var(DIALECT_VARIABLE).map(|name| name.to_str()) {
            None | Some(Some("gantry")) => Ok(Self::Gantry),
            Some(Some("ganeti")) => Ok(Self::Ganeti),
            Some(_) => Err(UnknownDialect),
        }
    }

    /// Rewrites the commands and the options for confirmation that a message names. Apply it only
    /// once: `backup catalog` becomes `backup list`, which has another meaning in Ganeti.
    #[must_use]
    pub fn reword(self, message: &str) -> String {
        match self {
            Self::Ganeti => message.to_owned(),
            Self::Gantry => with_gantry_names(message)
                .replace("--yes-do-it", "--yes")
                .replace("--force to skip", "--yes to skip")
                .replace("--force-multiple to skip", "--yes to skip"),
        }
    }

    /// Names the parameters in a list such as `be/vcpus,hv/firmware`.
    #[must_use]
    pub fn name_parameters(self, paths: &str) -> String {
        let name = |path: &str| field_name(&Vec::from_iter(path.split('/')));
        match self {
            Self::Ganeti => paths.to_owned(),
            Self::Gantry => paths.split(',').map(name).collect::<Vec<_>>().join(", "),
        }
    }

    /// Says what a job does, given the summaries of its opcodes.
    #[must_use]
    pub fn name_job(self, summaries: Vec<String>) -> String {
        match self {
            Self::Ganeti => summaries.join(", "),
            Self::Gantry => job_title(summaries.into_iter()),
        }
    }
}
