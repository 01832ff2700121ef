//! Limits on the size of the input.

/// The largest size or count. Sums over all instances must fit in 64 bits, which holds for four
/// million values of this size. As memory it is 1 EiB, so no real value is rejected.
pub const SIZE_MAX: i64 = 1 << 40;

/// The maximum number of nodes: ten times the largest supported cluster. Each node takes about a
/// kilobyte of memory.
pub const NODES_MAX: usize = 100_000;

/// The maximum number of instances: twenty times that of the largest supported cluster.
pub const INSTANCES_MAX: usize = 4_000_000;
