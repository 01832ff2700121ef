//! Checks the manual: its commands, its requests, its links, and how its pages begin.

mod commands;
mod page;
mod requests;
mod structure;
