//! The bodies of version 3 of the remote API. The gateway derives its OpenAPI schemas from these
//! types, so their comments are the API's documentation.
//!
//! The crate does not use Gantry's internal types: those may change without breaking a client.
//! A value that is not known is `null`, and is never left out.
//!
//! Instances, nodes, groups, networks, events and the bodies of changes have no types here yet.

mod cluster;
mod envelope;
mod jobs;
mod plan;
mod session;
mod time;
mod usage;

pub use self::cluster::{Balance, Cluster, Finding, Health, Move, ObjectType, Severity};
pub use self::envelope::{List, Object, Page, Problem};
pub use self::jobs::{
    Canceled, Failure, Job, JobItem, JobStatus, LogLine, NewJob, Op, Step, StepStatus, Submitted,
};
pub use self::plan::{Change, LockMode, Plan, PlannedLock, PlannedOp, PlannedStep};
pub use self::session::{Login, Right, Session};
pub use self::time::Time;
pub use self::usage::{NodeLoad, Usage, UsagePoint};
