//! Tests of private networks.
