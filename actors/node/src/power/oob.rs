//! The node call that runs the out-of-band helper.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_host::Command;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::oob::{HealthStatus, OobAction, OobAnswer, PowerControl};
use gantry_model::rpc::calls::{CallOutcome, CallWithAnswer, NodeOob, Recovery};

use super::fence_agent;
use crate::calls::CallHandler;
use crate::env::NodeEnv;

/// How long the helper may take to report the power status during a recovery. This is less than the
/// recovery's own timeout, so that the helper's error is the one that gets reported.
const POWER_STATUS_TIMEOUT: Duration = Duration::from_secs(50);

impl CallHandler for NodeOob {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let response = run_helper(env, self, self.action, self.timeout.into()).await?;
            let warnings =
                response.iter().flat_map(|answer| format_health_warnings(self, answer)).collect();
            Ok(CallOutcome { warnings, ..response.map(Self::outcome).unwrap_or_default() })
        }
        .boxed()
    }

    /// Powering on and off is idempotent, and the result can be queried. A power cycle leaves no
    /// trace.
    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async move {
            let should_be_on = match self.action {
                OobAction::Health | OobAction::PowerStatus => return Recovery::NotStarted,
                OobAction::PowerCycle => {
                    let text =
                        format!("Gantry cannot tell whether {} was power-cycled", self.about);
                    return Recovery::Unknown(text);
                }
                OobAction::PowerOff => false,
                OobAction::PowerOn => true,
            };
            let timeout = POWER_STATUS_TIMEOUT.min(self.timeout.into());
            match run_helper(env, self, OobAction::PowerStatus, timeout).await {
                Ok(Some(OobAnswer::Powered(powered))) if powered == should_be_on => {
                    Recovery::Done(CallOutcome::default())
                }
                Ok(_) => Recovery::NotStarted,
                Err(fault) => Recovery::Unknown(fault.one_line()),
            }
        }
        .boxed()
    }
}

async fn run_helper(
    env: &NodeEnv,
    call: &NodeOob,
    action: OobAction,
    timeout: Duration,
) -> Result<Option<OobAnswer>, Fault> {
    let program = match &call.control {
        PowerControl::Program(program) => program,
        PowerControl::Agent(agent) => {
            let answer = fence_agent::run(env, agent, action, timeout).await;
            return answer.map_err(|fault| fault.context(format!("{action} of {}", call.about)));
        }
    };
    let attempted = format!("{action} of {} by its out-of-band helper", call.about);
    // The next master repeats a power-off, and a late one could hit the node after its return.
    let command = Command::new(program)
        .args([action.as_str(), call.about.as_str()])
        .timeout(timeout)
        .with_hard_timeout(action == OobAction::PowerOff);
    let output = env.programs.run(command).await;
    let output = output
        .map_err(|error| Fault::from_error(FaultCode::EnvironmentError, &attempted, &error))?;
    OobAnswer::parse(action, &output.text()).map_err(|error| {
        let attempted = format!("{attempted}: its answer is not valid");
        Fault::from_error(FaultCode::EnvironmentError, &attempted, &error)
    })
}

/// Returns a warning, with Ganeti's wording, for each health item that needs attention.
fn format_health_warnings(call: &NodeOob, answer: &OobAnswer) -> Vec<String> {
    let OobAnswer::Health(items) = answer else { return Vec::new() };
    let needs_attention = |status| matches!(status, HealthStatus::Warning | HealthStatus::Critical);
    let items = items.iter().filter(|(_, status)| needs_attention(*status));
    let text = |(item, status): &(String, HealthStatus)| {
        format!("Item '{item}' on node '{}' has status '{}'", call.about, status.as_str())
    };
    items.map(text).collect()
}
