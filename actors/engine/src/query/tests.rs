//! Tests of queries and of the observed state.

mod columns;
mod details;
mod filter_properties;
mod filters;
mod fixture;
mod observed;
mod pages;
mod status_changes;
mod statuses;
mod tag_search;
