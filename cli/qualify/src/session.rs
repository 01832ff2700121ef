//! What all trials of a run share.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use gantry_client::cross_cluster::JobOptions;
use gantry_client::{Client, OperationError};
use gantry_model::opcodes::Operation;
use gantry_model::units::MiB;
use tokio::sync::mpsc;

use crate::image::{ImageKind, Layout};
use crate::outcome::Outcome;
use crate::plan::Selection;
use crate::run_id::RunId;
use crate::site::Site;

/// Runs jobs with the command's reason trail.
#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) client: Client,
    pub(crate) options: JobOptions,
}

impl Cluster {
    pub(crate) async fn execute<O: Operation>(&self, op: O) -> Result<O::Output, OperationError> {
        self.client.execute_with(op, &self.options).await
    }
}

pub(crate) struct Session<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) run: RunId,
    pub(crate) site: &'a Site,
    pub(crate) selection: &'a Selection,
    pub(crate) layouts: Vec<(ImageKind, Layout)>,
    pub(crate) data_size: MiB,
    /// How long a guest may take to boot or to answer.
    pub(crate) timeout: Duration,
    pub(crate) n_guests: AtomicU32,
    pub(crate) outcomes: mpsc::Sender<Outcome>,
}

impl Session<'_> {
    /// Returns a number that no other guest of the run has, from 1 on.
    pub(crate) fn next_guest_number(&self) -> u32 {
        self.n_guests.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(crate) async fn record(&self, outcome: Outcome) {
        // The receiver only ends with the command.
        let _is_gone = self.outcomes.send(outcome).await;
    }
}
