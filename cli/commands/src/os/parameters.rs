//! Reads OS parameters from the value of an option.

use std::collections::BTreeMap;

use gantry_framework::error::CommandError;
use gantry_framework::parse::arguments::KeyValuesArgument;
use gantry_framework::parse::keyval::KeyValue;
use gantry_model::opcodes::PARAMETER_DEFAULT;

pub(crate) fn parse_os_parameters(
    given: Option<&KeyValuesArgument>,
) -> Result<BTreeMap<String, String>, CommandError> {
    let mut parameters = BTreeMap::new();
    for (key, value) in given.iter().flat_map(|list| &list.0) {
        let KeyValue::Text(text) = value else {
            let text = format!("OS parameter {key} must be of the form {key}=VALUE");
            return Err(CommandError::argument(text));
        };
        parameters.insert(key.clone(), text.clone());
    }
    Ok(parameters)
}

/// Parses changes to OS parameters. A removed parameter gets the value [`PARAMETER_DEFAULT`].
pub(crate) fn parse_os_changes(
    given: Option<&KeyValuesArgument>,
) -> Result<BTreeMap<String, String>, CommandError> {
    let mut given = given.cloned().unwrap_or_default();
    for (_, value) in given.0.iter_mut().filter(|(_, value)| *value == KeyValue::Removed) {
        *value = KeyValue::Text(PARAMETER_DEFAULT.to_owned());
    }
    parse_os_parameters(Some(&given))
}
