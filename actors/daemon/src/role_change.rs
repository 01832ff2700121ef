//! Promotes and demotes a running node, and runs the tasks that only a Raft member has.
//!
//! [`NodeMembership`] first stores the certificate for the new role and writes the role to
//! `node.json`. This module then makes the daemon match these files. The next start would do the
//! same, so a crash or an error at any point is repaired by a restart.

use std::sync::Arc;
use std::time::Duration;

use gantry_link::identity::ClusterUuid as LinkCluster;
use gantry_master::witness;
use gantry_runtime::Platform;
use gantry_store::{Leadership, Store};
use tokio::sync::watch;

use crate::acme::NetworkAcmeClient;
use crate::assembly::{Assembly, CandidateParts, run_until_set, stop_tasks, wait_until_set};
use crate::certificates::Certificates;
use crate::error::DaemonError;
use crate::failpoints::CrashPoint;
use crate::log_monitor::monitor_log;
use crate::log_parts::LogParts;
use crate::logging;
use crate::membership::NodeMembership;
use crate::notifications::NetworkSender;
use crate::signer::Keyring;
use crate::state_dir::{NodeFile, StateDir};

/// Delay before a Raft member that lacks the cluster key requests it again.
const KEY_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Changes the role of a real node.
pub(crate) struct RoleChanger {
    membership: Arc<NodeMembership>,
    crash_at: Option<CrashPoint>,
    /// Set when the log has stopped because of a bug.
    log_failed: watch::Sender<bool>,
    /// Stops the tasks of a Raft member. Each of them holds a receiver.
    stop_member_tasks: watch::Sender<bool>,
}

impl RoleChanger {
    pub(crate) fn new(membership: Arc<NodeMembership>, crash_at: Option<CrashPoint>) -> Self {
        Self {
            membership,
            crash_at,
            log_failed: watch::Sender::new(false),
            stop_member_tasks: watch::Sender::new(false),
        }
    }

    /// Returns a flag that is set when the log has stopped because of a bug.
    pub(crate) fn watch_log_failure(&self) -> watch::Receiver<bool> {
        self.log_failed.subscribe()
    }

    /// On a Raft member, spawns the tasks that track the log, the CAs and the cluster key.
    pub(crate) fn spawn_member_tasks(&self, assembly: &Assembly) {
        let NodeMembership { state_dir, certificates, keyring, restart, .. } = &*self.membership;
        let (Some(store), Some(keyring)) = (assembly.store(), keyring.get()) else { return };
        let system = assembly.system();
        let stop = || self.stop_member_tasks.subscribe();
        let monitor =
            monitor_log(store.clone(), state_dir.clone(), restart.clone(), self.log_failed.clone());
        drop(system.spawn_essential("log-monitor", run_until_set(stop(), monitor)));
        drop(
            system.spawn_essential(
                "trust",
                follow_trust(certificates.clone(), store.clone(), stop()),
            ),
        );
        let key_task = track_cluster_key(certificates.clone(), keyring, store.clone());
        drop(system.spawn_essential("cluster-key", run_until_set(stop(), key_task)));
    }

    /// Tells the tasks of a Raft member to end, because the node is stopping.
    pub(crate) fn stop(&self) {
        self.stop_member_tasks.send_replace(true);
    }

    /// Takes the role that `node.json` names, and returns that file. The node agent keeps running.
    ///
    /// # Errors
    /// [`DaemonError`] if the change is incomplete. The node must then be restarted.
    pub(crate) async fn apply(&self, assembly: &mut Assembly) -> Result<NodeFile, DaemonError> {
        let file = self.load_node()?;
        match (assembly.store().is_some(), file.holds_log) {
            (false, true) => self.promote(assembly, &file).await?,
            (true, false) => self.demote(assembly).await?,
            (true, true) | (false, false) => self.present_certificate().await?,
        }
        tracing::info!(is_raft_member = file.holds_log, "this node has taken its new role");
        // A new candidate needs the certificates for its operators.
        self.membership.certificates.check_now.notify_one();
        self.membership.role_change.send_replace(false);
        self.load_node()
    }

    async fn promote(&self, assembly: &mut Assembly, file: &NodeFile) -> Result<(), DaemonError> {
        let state_dir = &self.membership.state_dir;
        let keyring = open_keyring(state_dir, file, assembly.system().platform())?;
        let log = LogParts::real(state_dir.log_dir(), file.log_in_use);
        let parts = CandidateParts {
            log,
            signer: keyring.clone(),
            notification_sender: Arc::new(NetworkSender),
            acme_client: Arc::new(NetworkAcmeClient),
        };
        let member = assembly.open_new_log(parts).await?;
        // The node may vote as soon as it answers Raft, and must then never start without this log.
        self.mark_log_in_use().await?;
        self.membership.keyring.set(Some(keyring));
        if let Some(crash_at) = self.crash_at {
            crash_at.install(member.store());
        }
        assembly.join_raft(member)?;
        // Peers expect a candidate to route messages by its own state, so the store comes first.
        self.present_certificate().await?;
        self.spawn_member_tasks(assembly);
        Ok(())
    }

    async fn mark_log_in_use(&self) -> Result<(), DaemonError> {
        let _changing = self.membership.change_lock.lock().await;
        let file = NodeFile { log_in_use: true, ..self.load_node()? };
        Ok(self.membership.state_dir.save_node(&file)?)
    }

    async fn demote(&self, assembly: &mut Assembly) -> Result<(), DaemonError> {
        let NodeMembership { state_dir, certificates, keyring, revocations, change_lock, .. } =
            &*self.membership;
        // These tasks must not store a key or trust a CA once the log and the keys are gone.
        stop_tasks(&self.stop_member_tasks).await?;
        self.stop_member_tasks.send_replace(false);
        certificates.forget_retiring_authority();
        self.present_certificate().await?;
        assembly.leave_raft().await?;
        let _changing = change_lock.lock().await;
        keyring.set(None);
        // From now on, revocations come from the master and not from the log.
        certificates.set_revoked(&revocations.borrow().revoked);
        Ok(state_dir.archive_log()?)
    }

    async fn present_certificate(&self) -> Result<(), DaemonError> {
        let presented = self.membership.certificates.present_to_nodes().await;
        presented.map_err(DaemonError::context("use the certificate for the new role"))
    }

    fn load_node(&self) -> Result<NodeFile, DaemonError> {
        let state_dir = &self.membership.state_dir;
        let not_a_node = || DaemonError::NotANode { state_dir: state_dir.path().to_owned() };
        state_dir.load_node()?.ok_or_else(not_a_node)
    }
}

/// Loads the cluster keys of a Raft member.
pub(crate) fn open_keyring(
    state_dir: &StateDir,
    file: &NodeFile,
    platform: &Platform,
) -> Result<Arc<Keyring>, DaemonError> {
    let keyring =
        Keyring::open(LinkCluster(file.cluster.0), state_dir.identity()?, platform.clone());
    Ok(Arc::new(keyring.map_err(|source| state_dir.identity_error(source))?))
}

/// Applies changes of the replicated trust settings as soon as they are committed.
async fn follow_trust(
    certificates: Arc<Certificates>,
    store: Store,
    mut stop: watch::Receiver<bool>,
) {
    let mut revision = store.revision_watch();
    let mut applied = None;
    loop {
        revision.borrow_and_update();
        let state = store.snapshot();
        if state.divergence().is_some() {
            return tracing::error!("no longer tracking the CAs: the state is wrong");
        }
        logging::set_name_source(state.clone());
        let trust = state.trust.clone();
        if applied.as_ref() != Some(&trust) {
            match certificates.apply_trust(&trust, state.revision).await {
                Ok(is_applied) => applied = is_applied.then_some(trust),
                Err(fault) => {
                    tracing::error!(fault = fault.one_line(), "could not use the CAs from the log");
                }
            }
        }
        tokio::select! {
            biased;
            () = wait_until_set(&mut stop) => return,
            changed = revision.changed() => if changed.is_err() { return },
        }
    }
}

/// Fetches the cluster key whenever this Raft member lacks the current generation.
async fn track_cluster_key(certificates: Arc<Certificates>, keyring: Arc<Keyring>, store: Store) {
    let mut revision = store.revision_watch();
    loop {
        revision.borrow_and_update();
        let current = store.snapshot().trust.key_generation;
        // The leader creates keys, so it has them before the log does. A witness gets no key.
        let is_leader = matches!(*store.leadership().borrow(), Leadership::Leader);
        let fetched = if is_leader || witness::is_witness(&store) {
            Ok(())
        } else {
            certificates.fetch_key(&keyring, current).await
        };
        if let Err(fault) = &fetched {
            tracing::debug!(fault = fault.one_line(), "the cluster key has not been received yet");
        }
        tokio::select! {
            biased;
            () = tokio::time::sleep(KEY_RETRY_DELAY), if fetched.is_err() => {}
            changed = revision.changed() => if changed.is_err() { return },
        }
    }
}
