//! Tests of embedded clusters, whose nodes are real and run in the test's process.

mod cluster;
