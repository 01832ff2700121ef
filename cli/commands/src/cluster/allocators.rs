//! The allocator options of `cluster init` and `cluster modify`.

use gantry_framework::error::CommandError;
use gantry_framework::inherited_params::{ParamTexts, value_text};
use gantry_framework::options::{ALLOCATOR_NAME, is_allocator};
use gantry_framework::parse::ParseError;
use gantry_framework::parse::arguments::{KeyValuesArgument, parse_key_values_argument};

/// Options that select the allocator, which chooses nodes when the user names none.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct AllocatorArgs {
    /// Default allocator for new and moved instances: hail (built in) or an external program
    #[arg(short = 'I', long, value_name = "NAME", value_parser = parse_allocator_name)]
    default_iallocator: Option<String>,
    /// Default options for allocators: KEY=VALUE, or KEY alone
    #[arg(long, value_name = "KEY=VALUE,...", value_parser = parse_key_values_argument)]
    default_iallocator_params: Option<KeyValuesArgument>,
}

impl AllocatorArgs {
    /// Returns the default allocator, if given. An empty name selects the built-in allocator.
    pub(super) fn name(&self) -> Option<String> {
        self.default_iallocator.clone()
    }

    /// Returns the default allocator parameters, if given.
    pub(super) fn parse_parameters(&self) -> Result<Option<ParamTexts>, CommandError> {
        let Some(KeyValuesArgument(pairs)) = &self.default_iallocator_params else {
            return Ok(None);
        };
        let params = pairs.iter().map(|(key, value)| Ok((key.clone(), value_text(key, value)?)));
        params.collect::<Result<ParamTexts, CommandError>>().map(Some)
    }
}

fn parse_allocator_name(text: &str) -> Result<String, ParseError> {
    if text.is_empty() || is_allocator(text) {
        Ok(text.to_owned())
    } else {
        Err(ParseError::new("allocator", text, ALLOCATOR_NAME))
    }
}
