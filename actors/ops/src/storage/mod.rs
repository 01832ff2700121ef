//! Logical units for external storage providers.

mod diagnose;
