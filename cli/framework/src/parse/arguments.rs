//! Value parsers for clap that commands of several nouns share.

use gantry_model::params::HypervisorKind;

use super::ParseError;
use super::keyval::{KeyValues, parse_key_values};

/// A list in a type of its own: clap would take a `Vec` for an option given several times.
#[derive(Clone, Debug, Default)]
pub struct KeyValuesArgument(pub KeyValues);

/// What `--help` says of hypervisor parameters: with their names.
pub fn hypervisor_help(summary: &str) -> String {
    let of = |kind: HypervisorKind| {
        let mut names: Vec<_> = kind.specs().iter().map(|spec| spec.name).collect();
        names.sort_unstable();
        format!("\n\nParameters of {kind}: {}", names.join(", "))
    };
    format!("{summary}{}", HypervisorKind::ALL.map(of).concat())
}

/// Reads a key=value list for clap.
pub fn key_values_argument(text: &str) -> Result<KeyValuesArgument, ParseError> {
    parse_key_values(text).map(KeyValuesArgument)
}

/// Reads `host:port` for clap; that the host exists is not checked here.
pub fn address_argument(text: &str) -> Result<String, ParseError> {
    let refuse = || ParseError::new("address", text, "HOST:PORT with a port from 1 to 65535");
    let (host, port) = text.rsplit_once(':').ok_or_else(refuse)?;
    match port.parse::<u16>() {
        Ok(port) if port > 0 && !host.is_empty() => Ok(text.to_owned()),
        _ => Err(refuse()),
    }
}
