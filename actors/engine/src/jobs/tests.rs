//! Tests of the job machine against a real cluster state, a real lock table and fake nodes.

mod batch;
mod canceling;
mod crashes;
mod driver;
mod early_release;
mod exclusive_check;
mod fake_nodes;
mod model_check;
mod normal_path;
mod outcomes;
mod properties;
mod rejections;
mod resuming;
mod rollback;
mod scheduling;
mod script;
