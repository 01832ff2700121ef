//! The two ways in which commands are spelled and answer.

use gantry_client::command_names::with_gantry_names;

use crate::io::Io;
use crate::program::Program;

/// With the value `ganeti`, this variable gives `gantry` the dialect of the `gnt-*` commands.
pub const DIALECT_VARIABLE: &str = "GANTRY_DIALECT";

/// Selects the names of commands and options, and the form of tables and errors. Both dialects
/// send the same requests, and have the same exit codes when one fails.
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

    /// Rewrites a value that a job has reported in Python's notation.
    #[must_use]
    pub fn reword_value(self, value: &str) -> &str {
        match (self, value) {
            (Self::Gantry, "True") => "yes",
            (Self::Gantry, "False") => "no",
            (Self::Gantry, "None") => "none",
            _ => value,
        }
    }

    /// Rewrites the names of parameters in a list such as `be/vcpus, hv/firmware`.
    #[must_use]
    pub fn reword_parameters(self, names: &str) -> String {
        if self == Self::Ganeti {
            return names.to_owned();
        }
        let words = names.split(',').map(str::trim).map(|name| match name {
            "be/vcpus" => "cpus",
            "be/maxmem" => "memory",
            "be/minmem" => "minimum memory",
            _ => name.strip_prefix("hv/").or(name.strip_prefix("be/")).unwrap_or(name),
        });
        words.collect::<Vec<_>>().join(", ")
    }
}
