//! Tests of the HTTP client against a scripted server on the loopback interface.

mod download;
mod server;
