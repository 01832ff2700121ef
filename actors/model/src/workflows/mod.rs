//! Workflows: operations of many jobs, which the master drives and records in the log.

mod apply;
mod departures;
mod handover;
mod moves;
mod node_maintenance;
mod power;
mod record;
mod repair;
mod rolling;
mod spec;

pub use apply::{
    APPLY_CHANGES_MAX, ApplyProgress, ApplySpec, ApplyStage, ChangeAction, ManifestId,
    ObjectChange, Provenance, Work,
};
pub use departures::{
    Departure, DepartureRules, DisplacedGuest, GuestMove, MoveMethod, PlannedDeparture, StopPolicy,
};
pub use handover::HandoverProgress;
pub use moves::{MovePlan, MoveProgress, MoveStage, PlannedMove};
pub use node_maintenance::{MaintenanceDirection, NodeMaintenanceProgress, NodeMaintenanceSpec};
pub use power::{PowerDirection, PowerPreview, PowerProgress, PowerSpec, PowerStage};
pub use record::{
    AbortMode, JobDefaults, JobOutcome, LoggedJob, WorkflowControl, WorkflowEvent, WorkflowJob,
    WorkflowLogEntry, WorkflowProblem, WorkflowRecord, WorkflowStatus, WorkflowSummary,
};
pub use repair::{RepairPreview, RepairProgress, RepairSpec, RepairStage, RepairState, TagChange};
pub use rolling::{
    RollingPhase, RollingPreview, RollingProgress, RollingSpec, RollingStep, RoundNode,
};
pub use spec::{WorkflowKind, WorkflowPreview, WorkflowProgress, WorkflowSpec};
