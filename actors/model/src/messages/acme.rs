//! Messages about the certificate that the master orders for the gateways.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::acme::{AcmeCommand, AcmeStatus, KeyAndChain};
use crate::errors::Fault;

/// Asks for the settings and the certificate. The answer is `None` if ACME is not enabled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryAcme {}

/// Asks what the gateways must answer to the CA's challenges, by token. The answers are public.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryAcmeChallenges {}

/// Asks for the certificate with its key, if there is one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FetchAcmeKey {}

/// Carries out a command. New settings are refused unless their directory answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangeAcme {
    pub command: AcmeCommand,
}

super::messages! {
    QueryAcme = "cluster.query-acme", Read, Result<Option<AcmeStatus>, Fault>;
    QueryAcmeChallenges = "cluster.query-acme-challenges", Read,
        Result<BTreeMap<String, String>, Fault>;
    FetchAcmeKey = "cluster.fetch-acme-key", Operate, Result<Option<KeyAndChain>, Fault>;
    ChangeAcme = "cluster.change-acme", Operate, Result<(), Fault>;
}
