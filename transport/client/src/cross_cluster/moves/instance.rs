//! The steps that move one instance to another cluster.
//!
//! The guest never runs twice, even if the move is interrupted: the old instance is marked offline
//! before the new one exists, and the new one starts only after the old one is removed or left
//! offline.

use gantry_model::config::AdminState;
use gantry_model::config::exports::{HANDSHAKE_KEYS, HANDSHAKE_SECRET_KEY};
use gantry_model::ids::JobId;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{
    BackupPrepare, InstanceCreate, InstanceRemove, InstanceSetParams, InstanceShutdown,
    InstanceStartup, MoveOffer, OpRequest, Operation as _,
};
use gantry_model::params::PrivateParams;
use gantry_wire::ErrorChain;
use serde_json::Value;
use uuid::Uuid;

use super::{MoveError, MoveEvent, MoveFailure, MoveOptions, MoveState, Side, SourceInstance};
use crate::Client;
use crate::cross_cluster::jobs::{JobError, submit_job, wait_for_job};

/// What the moves of all instances share.
#[derive(Debug)]
pub(super) struct Mover {
    pub(super) source: Client,
    pub(super) destination: Client,
    pub(super) options: MoveOptions,
}

/// A job that has succeeded.
struct FinishedJob {
    job: JobId,
    results: Vec<Value>,
}

impl Mover {
    async fn run_job(
        &self,
        side: Side,
        ops: Vec<OpRequest>,
        on_event: &mut impl FnMut(MoveEvent),
    ) -> Result<FinishedJob, MoveError> {
        let client = match side {
            Side::Source => &self.source,
            Side::Destination => &self.destination,
        };
        let on_this_side = move |source| MoveError::Job { side, source };
        let job = submit_job(client, &self.options.jobs, ops).await.map_err(on_this_side)?;
        on_event(MoveEvent::JobSubmitted { side, job });
        let results = wait_for_job(client, job).await.map_err(on_this_side)?;
        Ok(FinishedJob { job, results })
    }

    async fn run_op(
        &self,
        side: Side,
        op: OpRequest,
        on_event: &mut impl FnMut(MoveEvent),
    ) -> Result<(), MoveError> {
        self.run_job(side, vec![op], on_event).await.map(drop)
    }

    /// Runs a job in the source cluster that ends with [`BackupPrepare`].
    async fn make_offer(
        &self,
        ops: Vec<OpRequest>,
        on_event: &mut impl FnMut(MoveEvent),
    ) -> Result<MoveOffer, MoveError> {
        let FinishedJob { job, results } = self.run_job(Side::Source, ops, on_event).await?;
        let stored = results.last().ok_or(MoveError::NotOffered)?;
        match BackupPrepare::decode_result(stored) {
            Ok(offer) => offer.ok_or(MoveError::NotOffered),
            Err(error) => {
                let text = format!("the result of job {job} cannot be read: {error}");
                Err(MoveError::Job { side: Side::Source, source: JobError::Inconsistent(text) })
            }
        }
    }
}

/// The state of one instance's move.
#[derive(Debug)]
pub(super) struct InstanceMove {
    name: InstanceName,
    /// The admin state just before the move.
    admin_state: AdminState,
    /// The instance's serial number, known once the source cluster has offered it.
    serial: Option<u64>,
    /// The opcode that creates the new instance, still without the handshake.
    create: InstanceCreate,
}

impl InstanceMove {
    pub(super) fn new(original: &SourceInstance, create: InstanceCreate) -> Self {
        let name = original.name.clone();
        Self { name, admin_state: original.admin_state, serial: None, create }
    }

    pub(super) async fn run(
        &mut self,
        mover: &Mover,
        on_event: &mut impl FnMut(MoveEvent),
    ) -> Result<(), MoveFailure> {
        let instance = self.name.clone();
        let new_name = self.create.instance_name.clone();
        on_event(MoveEvent::Checking(instance.clone()));
        let checked = self.check(mover, on_event).await;
        checked.map_err(|error| self.build_failure(MoveState::Untouched, error))?;

        on_event(MoveEvent::Moving { instance: instance.clone(), new_name: new_name.clone() });
        let copied = self.copy(mover, on_event).await;
        if let Err(error) = copied {
            let state = match self.roll_back(mover, on_event).await {
                Ok(()) => MoveState::Restored(self.admin_state),
                Err(rollback_error) => {
                    let error = ErrorChain(&rollback_error).to_string();
                    tracing::warn!(%instance, %error, "cannot restore an instance after its copy");
                    MoveState::NotRestored
                }
            };
            return Err(self.build_failure(state, error));
        }
        let released = self.release_original(mover, on_event).await;
        released.map_err(|error| self.build_failure(MoveState::Duplicated, error))?;
        let applied = self.apply_admin_state(mover, on_event).await;
        applied.map_err(|error| self.build_failure(MoveState::Moved, error))?;
        on_event(MoveEvent::Moved { instance, new_name });
        Ok(())
    }

    fn build_failure(&self, state: MoveState, error: MoveError) -> MoveFailure {
        let new_name = self.create.instance_name.clone();
        MoveFailure { instance: self.name.clone(), new_name, state, error: Box::new(error) }
    }

    fn prepare_op(&self, offer: PrivateParams) -> BackupPrepare {
        let instance_name = self.name.clone();
        let serial = self.serial;
        BackupPrepare { instance_name, offer, serial, preview: false, mark: false }
    }

    /// Builds the import opcode. `offered` must come from an offer that was made with `secret`.
    fn import_op(&self, secret: &PrivateParams, offered: &MoveOffer) -> InstanceCreate {
        let keys = HANDSHAKE_KEYS.map(str::to_owned);
        let values = [&offered.node, &offered.address, &offered.authority].map(String::clone);
        let source_handshake = secret.merged_with(&keys.into_iter().zip(values).collect());
        InstanceCreate { source_handshake, ..self.create.clone() }
    }

    /// Dry-runs the import and start on the destination while the guest still runs.
    async fn check(
        &mut self,
        mover: &Mover,
        on_event: &mut impl FnMut(MoveEvent),
    ) -> Result<(), MoveError> {
        // The admin state may have changed during a confirmation or earlier moves.
        let original = mover.source.get::<SourceInstance>(self.name.as_str()).await;
        let original =
            original.map_err(|source| MoveError::Query { side: Side::Source, source })?;
        self.admin_state = original.admin_state;
        if original.protected == Some(true) && !mover.options.keep_source {
            // The source cluster refuses this, before the guest is stopped and copied in vain.
            let mut remove = OpRequest::from(InstanceRemove::new(self.name.clone()));
            remove.common.dry_run = true;
            mover.run_op(Side::Source, remove, on_event).await?;
        }

        let secret = new_secret();
        let preview = BackupPrepare { preview: true, ..self.prepare_op(secret.clone()) };
        let offered = mover.make_offer(vec![preview.into()], on_event).await?;
        let start = self.admin_state == AdminState::Up;
        let mut import =
            OpRequest::from(InstanceCreate { start, ..self.import_op(&secret, &offered) });
        import.common.dry_run = true;
        let checked = mover.run_op(Side::Destination, import, on_event).await;
        let withdraw = BackupPrepare { preview: true, ..self.prepare_op(PrivateParams::default()) };
        let withdrawn = mover.run_op(Side::Source, withdraw.into(), on_event).await;
        checked.and(withdrawn)
    }

    async fn copy(
        &mut self,
        mover: &Mover,
        on_event: &mut impl FnMut(MoveEvent),
    ) -> Result<(), MoveError> {
        let secret = new_secret();
        let mark = self.admin_state != AdminState::Offline;
        let mut ops: Vec<OpRequest> = Vec::new();
        if mark {
            let shutdown = InstanceShutdown {
                instance_name: self.name.clone(),
                timeout: mover.options.shutdown_timeout.into(),
                no_remember: false,
                force: false,
                ignore_offline_nodes: false,
                discard_memory: false,
            };
            ops.push(shutdown.into());
        }
        ops.push(BackupPrepare { mark, ..self.prepare_op(secret.clone()) }.into());
        let offered = mover.make_offer(ops, on_event).await?;
        self.serial = Some(offered.serial);
        let import = self.import_op(&secret, &offered);
        mover.run_op(Side::Destination, import.into(), on_event).await
    }

    /// Restores the source instance after a failed copy. This is safe even if the import job is
    /// still running, because the new instance stays stopped. Only this move's offline mark is
    /// removed: another mark may mean that the guest runs elsewhere, and must prevent the start.
    async fn roll_back(
        &self,
        mover: &Mover,
        on_event: &mut impl FnMut(MoveEvent),
    ) -> Result<(), MoveError> {
        if self.serial.is_some() {
            let mark = self.admin_state != AdminState::Offline;
            let withdraw = BackupPrepare { mark, ..self.prepare_op(PrivateParams::default()) };
            mover.run_op(Side::Source, withdraw.into(), on_event).await?;
        }
        if self.admin_state == AdminState::Up {
            let startup = InstanceStartup::new(self.name.clone());
            mover.run_op(Side::Source, startup.into(), on_event).await?;
        }
        Ok(())
    }

    /// Withdraws the offer and removes the original. Both fail if it has changed since the offer.
    async fn release_original(
        &self,
        mover: &Mover,
        on_event: &mut impl FnMut(MoveEvent),
    ) -> Result<(), MoveError> {
        let mut ops: Vec<OpRequest> = vec![self.prepare_op(PrivateParams::default()).into()];
        if !mover.options.keep_source {
            let remove = InstanceRemove {
                instance_name: self.name.clone(),
                shutdown_timeout: mover.options.shutdown_timeout.into(),
                ignore_failures: false,
                serial: self.serial,
                // Its disks have moved, and must not be used twice.
                use_bin: Some(false),
            };
            ops.push(remove.into());
        }
        mover.run_job(Side::Source, ops, on_event).await.map(drop)
    }

    /// Gives the new instance the admin state that the original had.
    async fn apply_admin_state(
        &self,
        mover: &Mover,
        on_event: &mut impl FnMut(MoveEvent),
    ) -> Result<(), MoveError> {
        let new_name = self.create.instance_name.clone();
        let op: OpRequest = match self.admin_state {
            AdminState::Up => InstanceStartup::new(new_name).into(),
            AdminState::Offline => {
                InstanceSetParams { offline: Some(true), ..InstanceSetParams::new(new_name) }.into()
            }
            AdminState::Down => return Ok(()),
        };
        mover.run_op(Side::Destination, op, on_event).await
    }
}

fn new_secret() -> PrivateParams {
    let secret = format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple());
    [(HANDSHAKE_SECRET_KEY.to_owned(), secret)].into_iter().collect()
}
