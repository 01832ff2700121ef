//! The error of a step on a node.

use std::fmt::Display;

use gantry_framework::error::CommandError;
use gantry_wire::ErrorChain;
use serde::{Deserialize, Serialize};

/// What has failed, with its causes. It is text because it travels through ssh, and is only shown.
#[derive(Clone, Debug, thiserror::Error, Serialize, Deserialize)]
#[error("{0}")]
pub(crate) struct AdoptError(pub(crate) String);

/// Maps the error of an attempt, which is a verb with its object.
pub(crate) fn failed_to<E: std::error::Error + 'static>(
    attempt: impl Display,
) -> impl FnOnce(E) -> AdoptError {
    move |error| AdoptError(format!("cannot {attempt}: {}", ErrorChain(&error)))
}

impl From<AdoptError> for CommandError {
    fn from(error: AdoptError) -> Self {
        Self::failure(error)
    }
}
