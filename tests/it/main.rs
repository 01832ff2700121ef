//! Tests that span several crates: code structure, style, formats and whole clusters.

mod architecture;
mod cluster;
mod schema;
mod simulation;
mod tidy;
