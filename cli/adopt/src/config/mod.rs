//! Ganeti's `config.data`, and its conversion to and from Gantry's objects. There is no I/O here.

pub(crate) mod export;
pub(crate) mod format;
pub(crate) mod import;
#[cfg(test)]
mod tests;
