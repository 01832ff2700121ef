//! Logical units for pools of PCI devices, and the checks of the instances that use them.

mod add;
mod devices;
pub(crate) mod guests;
mod list;
mod modify;
mod remove;
mod scan;
#[cfg(test)]
mod tests;
