//! Tests of the job machine against a real cluster state, a real lock table and fake nodes.

mod canceling;
mod crashes;
mod driver;
mod joining;
mod model_check;
mod narrowing;
mod outcomes;
mod properties;
mod refusals;
mod resuming;
mod scheduling;
mod script;
mod unwinding;
mod whole;
mod world;
