//! Value parsers for clap that several commands share.

use gantry_model::params::HypervisorKind;

use super::ParseError;
use super::keyval::{KeyValues, parse_key_values};

/// A newtype for one key-value list, because clap would treat a `Vec` as a repeated option.
#[derive(Clone, Debug, Default)]
pub struct KeyValuesArgument(pub KeyValues);

/// Appends the parameter names of each hypervisor to the help text `summary`.
pub fn hypervisor_help(summary: &str) -> String {
    let parameter_list = |kind: HypervisorKind| {
        let mut names: Vec<_> = kind.specs().iter().map(|spec| spec.name).collect();
        names.sort_unstable();
        format!("\n\nParameters of {kind}: {}", names.join(", "))
    };
    format!("{summary}{}", HypervisorKind::ALL.map(parameter_list).concat())
}

/// Parses a key=value list for clap.
pub fn parse_key_values_argument(text: &str) -> Result<KeyValuesArgument, ParseError> {
    parse_key_values(text).map(KeyValuesArgument)
}

/// Parses `host:port` for clap. It does not check that the host exists.
pub fn parse_address(text: &str) -> Result<String, ParseError> {
    let invalid = || ParseError::new("address", text, "HOST:PORT with a port from 1 to 65535");
    let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
    match port.parse::<u16>() {
        Ok(port) if port > 0 && !host.is_empty() => Ok(text.to_owned()),
        _ => Err(invalid()),
    }
}
