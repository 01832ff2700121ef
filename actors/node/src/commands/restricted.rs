//! Node calls that run restricted commands and power-cycle the machine.

use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::{
    CallOutcome, CallWithAnswer, NodePowerCycle, NodeRunRestricted, Recovery,
};
use gantry_model::search_paths::DEFAULT_STATE_DIR;

use super::shell;
use crate::calls::CallHandler;
use crate::env::{NodeEnv, pool_fault};

/// The delay between the answer and the reset, as in Ganeti. If it were lower, a master that resets
/// itself might not have recorded the end of the job yet.
const RESET_DELAY: Duration = Duration::from_secs(5);

impl CallHandler for NodeRunRestricted {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let scripts = Arc::clone(&env.scripts);
            let name = self.command.clone();
            let found = env
                .run_quick("look for a command", move || scripts.find_restricted_command(&name))
                .await;
            let found = found.map_err(|error| pool_fault(&error, "look for the command"))?;
            let path =
                found.map_err(|error| Fault::new(FaultCode::Forbidden, error.to_string()))?;
            let output = shell::run(env, &[&path.to_string_lossy()], self.timeout.into()).await?;
            Ok(Self::outcome(output).into_truncated())
        }
        .boxed()
    }

    /// There is no way to find out what the command has done.
    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        let reason = format!("the node lost track of {}, which may have run", self.command);
        async { Recovery::Unknown(reason) }.boxed()
    }
}

impl CallHandler for NodePowerCycle {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            if env.read_boot_id().await? != self.boot {
                return Ok(CallOutcome::with_notes(vec!["the machine has booted since".into()]));
            }
            // The nodes of a demo cluster must not reset the machine that they run on.
            if env.state_dir != Path::new(DEFAULT_STATE_DIR) {
                let text =
                    format!("only a daemon that uses {DEFAULT_STATE_DIR} resets its machine");
                return Err(Fault::new(FaultCode::WrongState, text));
            }
            let mut sysrq = env.machine.open_sysrq_trigger().map_err(|error| {
                Fault::from_error(FaultCode::EnvironmentError, "open the kernel's SysRq", &error)
            })?;
            tracing::warn!("resetting this machine in {} s", RESET_DELAY.as_secs());
            drop(gantry_tasks::spawn_once(async move {
                tokio::time::sleep(RESET_DELAY).await;
                if let Err(error) = sysrq.write_all(b"b") {
                    tracing::error!(%error, "could not reset this machine");
                }
            }));
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    /// The boot ID makes it safe to repeat the call.
    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async { Recovery::NotStarted }.boxed()
    }
}
