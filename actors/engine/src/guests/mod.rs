//! What the configuration means for guests. Jobs, queries and `verify` share these rules.

mod cpu;
mod migration;
mod os_parameters;
mod saving;
mod spec;

pub use migration::{MigrationBlocker, find_migration_blocker, find_observed_blocker};
pub use os_parameters::{build_cloud_init, private_parameters};
pub use saving::{SaveBlocker, find_save_blocker};
pub use spec::{build_spec, spec_nic};
