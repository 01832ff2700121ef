//! Waits until the guest of a restore drill has booted.
//!
//! Errors never quote the console, because everyone who may read jobs or findings would see it.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_hv::{DeadlineState, HvError, Hypervisor};
use gantry_model::config::drills::BootSign;
use gantry_model::errors::Fault;
use gantry_model::query::Pattern;
use gantry_model::rpc::calls::{CallOutcome, InstanceAwaitBoot, Recovery};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::Instant;

use crate::calls::CallHandler;
use crate::calls::deadline::call_deadline;
use crate::disk::io::{Canceled, Failure, transfer_fault};
use crate::disk::recover_by_repeating;
use crate::env::NodeEnv;

const ERROR_CONTEXT: &str = "boot the restored guest";

/// How often the agent and the deadline are checked. A higher value delays cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How much earlier output is searched again with each new piece. A longer match may be missed; a
/// higher value lets a talkative guest use more of the node's CPU.
const WINDOW_BYTES: usize = 4096;

async fn await_match(
    mut console: impl AsyncRead + Unpin,
    pattern: &Pattern,
) -> Result<(), Failure> {
    let mut window = Vec::new();
    let mut piece = vec![0; WINDOW_BYTES];
    loop {
        let n_bytes = console.read(&mut piece).await?;
        if n_bytes == 0 {
            return Err("its console closed before the pattern appeared".into());
        }
        window.extend_from_slice(&piece[..n_bytes]);
        if pattern.is_match(&String::from_utf8_lossy(&window)) {
            return Ok(());
        }
        window.drain(..window.len().saturating_sub(WINDOW_BYTES));
        // A guest that never stops printing must not keep the deadline from being checked.
        tokio::task::yield_now().await;
    }
}

async fn await_sign(
    hypervisor: &(dyn Hypervisor + 'static),
    call: &InstanceAwaitBoot,
) -> Result<(), Failure> {
    if let BootSign::Console(pattern) = &call.sign {
        let pattern = Pattern::new(pattern)?;
        let console = hypervisor.console(call.instance).await?;
        return await_match(console, &pattern).await;
    }
    let agent = hypervisor.agent()?;
    loop {
        match agent.addresses(call.instance).await {
            Ok(_) => return Ok(()),
            Err(HvError::Agent { .. }) => tokio::time::sleep(POLL_INTERVAL).await,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns the error for a call that has been canceled or has timed out.
async fn await_deadline(call: &InstanceAwaitBoot) -> Failure {
    let started_at = Instant::now();
    let timeout = Duration::from(call.timeout);
    let mut deadline = call_deadline(timeout);
    while started_at.elapsed() < timeout {
        if deadline.state() == DeadlineState::Canceled {
            return Canceled.into();
        }
        gantry_host::stall::report_progress();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let problem = match &call.sign {
        BootSign::Agent => "its guest agent did not answer".to_owned(),
        BootSign::Console(pattern) => format!("its console did not show {pattern:?}"),
    };
    format!("{problem} within {} s", call.timeout.seconds()).into()
}

async fn await_boot(env: &NodeEnv, call: &InstanceAwaitBoot) -> Result<CallOutcome, Fault> {
    let hypervisor = env.hypervisor(call.hypervisor, ERROR_CONTEXT)?;
    let result = tokio::select! {
        biased;
        result = await_sign(&*hypervisor, call) => result,
        error = await_deadline(call) => Err(error),
    };
    result.map_err(|error| transfer_fault(&error, ERROR_CONTEXT))?;
    Ok(CallOutcome::with_notes(vec!["The restored guest has booted".to_owned()]))
}

impl CallHandler for InstanceAwaitBoot {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        await_boot(env, self).boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_match_may_span_two_reads_of_binary_output() {
        let pattern = Pattern::new("login:").expect("valid");
        let output = [vec![0xff; 3 * WINDOW_BYTES - 3], b"login:".to_vec()].concat();
        assert!(await_match(&output[..], &pattern).await.is_ok());
        assert!(await_match(&output[..output.len() - 1], &pattern).await.is_err());
    }
}
