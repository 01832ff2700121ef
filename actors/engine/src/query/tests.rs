//! Tests of queries and of the observed state.

mod columns;
mod filter_meaning;
mod filters;
mod pages;
mod pictures;
mod sightings;
mod statuses;
mod tag_search;
mod view;
