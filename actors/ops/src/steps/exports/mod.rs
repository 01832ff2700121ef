//! Code shared by exports and imports: the `config.ini`, and compression.

pub(crate) mod ini;

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::opcodes::Compression;

use crate::steps::guest;
use crate::wrong_input;

/// The deflate level that Ganeti's compression tool of this name uses.
pub(crate) fn compression_level(tool: &Compression, state: &ClusterState) -> Result<u8, Fault> {
    let allowed = &guest::cluster(state)?.settings.compression_tools;
    let problem = match tool {
        Compression::None => return Ok(0),
        _ if !allowed.contains(&tool.to_string()) => {
            format!("{tool} is not among the cluster's compression tools ({})", allowed.join(", "))
        }
        Compression::Gzip | Compression::GzipFast => return Ok(1),
        Compression::GzipSlow => return Ok(6),
        Compression::Other(_) => {
            format!("Gantry does not run {tool}; use gzip, gzip-fast or gzip-slow")
        }
    };
    Err(wrong_input(format!("compress: {problem}")))
}
