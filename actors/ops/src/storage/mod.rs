//! Units on external storage providers.

mod diagnose;
