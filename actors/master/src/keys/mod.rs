//! The keys with which the master encrypts secrets in the log.

pub(crate) mod cluster_key;
pub(crate) mod data_key;
