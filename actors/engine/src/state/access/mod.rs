//! Who may do what: accounts, the quotas of projects, certificates and secrets.

pub(super) mod accounts;
mod acme;
pub(super) mod quotas;
mod second_factors;
pub(super) mod trust;
