//! Runs the operator's hook scripts before and after opcodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_host::{Command, CommandError};
use gantry_model::errors::Fault;
use gantry_model::hooks::{HOOKS_TIMEOUT, HookFailure, HookPhase, HookScripts, MasterHook};
use gantry_model::rpc::calls::{CallOutcome, CallWithAnswer, NodeRunHooks, Recovery};
use gantry_wire::ErrorChain;
use tokio::time::Instant;

use crate::calls::CallHandler;
use crate::env::{NodeEnv, pool_fault};
use crate::scripts::Script;

/// The maximum amount of script output that one call adds to the job log; every failure is still
/// listed. Each script yields at most 4 KiB, so a lower limit would cut off the output of just two
/// scripts. A higher one would let a directory of failing scripts fill the log, which is kept for
/// weeks.
const OUTPUT_BYTES_MAX: usize = 16 * 1024;

/// The `PATH` of hook scripts, as in Ganeti.
const HOOKS_PATH: &str = "/sbin:/bin:/usr/sbin:/usr/bin";

/// The version of the hooks interface (`GANETI_HOOKS_VERSION`).
const HOOKS_VERSION: &str = "2";

/// Lists the pre and post scripts of a hook.
pub(crate) async fn list_hook_scripts(env: &NodeEnv, hook: &str) -> Result<HookScripts, Fault> {
    let scripts = Arc::clone(&env.scripts);
    let pre = HookPhase::Pre.directory(hook);
    let post = HookPhase::Post.directory(hook);
    let list = move || {
        let names = |directory: &str| {
            scripts.find(directory).into_iter().map(|script| script.name).collect()
        };
        HookScripts { pre: names(&pre), post: names(&post) }
    };
    let found = env.run_quick("look for scripts", list).await;
    found.map_err(|error| pool_fault(&error, &format!("look for the scripts of hook {hook}")))
}

async fn find_scripts(env: &NodeEnv, directory: String) -> Result<Vec<Script>, Fault> {
    let attempted = format!("look for scripts in {directory}");
    let scripts = Arc::clone(&env.scripts);
    let found = env.run_quick("look for scripts", move || scripts.find(&directory)).await;
    found.map_err(|error| pool_fault(&error, &attempted))
}

/// Runs the hook scripts for an action that this machine takes as the master. There is no job, so
/// warnings go to the daemon's log. Returns the pre hooks that failed.
pub(crate) async fn run_as_master(
    env: &NodeEnv,
    hook: MasterHook,
    phase: HookPhase,
    cluster: &str,
    extra_variables: &[(&str, String)],
) -> Vec<HookFailure> {
    let common = [
        ("OP_CODE", hook.op_id().to_owned()),
        ("OBJECT_TYPE", "NOT_APPLICABLE".to_owned()),
        ("CLUSTER", cluster.to_owned()),
        ("MASTER", env.name.to_string()),
    ];
    let variables = common.iter().chain(extra_variables);
    let variables = variables.map(|(name, value)| (format!("GANETI_{name}"), value.clone()));
    let hook = hook.as_str().to_owned();
    let hook_env = variables.collect();
    let call = NodeRunHooks { hook, phase, env: hook_env, time: HOOKS_TIMEOUT };
    match call.execute(env).await {
        Ok(outcome) => {
            let denials = NodeRunHooks::answer(&outcome).cloned().unwrap_or_default();
            for warning in outcome.warnings {
                tracing::warn!(warning, "a script of the master");
            }
            denials
        }
        Err(fault) => {
            tracing::warn!(fault = fault.one_line(), "scripts of the master have not run");
            Vec::new()
        }
    }
}

impl CallHandler for NodeRunHooks {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let directory = self.phase.directory(&self.hook);
            let scripts = find_scripts(env, directory.clone()).await?;
            let variables = build_environment(self, env);
            let deadline = Instant::now() + Duration::from(self.time.min(HOOKS_TIMEOUT));
            let mut failures = Vec::new();
            let mut bytes_left = OUTPUT_BYTES_MAX;
            for script in scripts {
                let Err(error) = run(env, &script, &variables, deadline).await else { continue };
                let output = ErrorChain(&error).to_string();
                let output =
                    if output.len() <= bytes_left { output } else { "(left out)".to_owned() };
                bytes_left = bytes_left.saturating_sub(output.len());
                let script = format!("{directory}/{}", script.name);
                failures.push(HookFailure { node: env.name.to_string(), script, output });
            }
            Ok(match self.phase {
                HookPhase::Pre if failures.is_empty() => CallOutcome::default(),
                HookPhase::Pre => Self::outcome(failures),
                HookPhase::Post => {
                    let warnings = failures.iter().map(format_failure).collect();
                    CallOutcome { warnings, ..CallOutcome::default() }
                }
            })
        }
        .boxed()
    }

    /// There is no way to find out what the scripts have done.
    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        let directory = self.phase.directory(&self.hook);
        let reason = format!(
            "the node lost track of the scripts in {directory}: some may have run, and none is run \
             again"
        );
        async { Recovery::Unknown(reason) }.boxed()
    }
}

fn build_environment(call: &NodeRunHooks, env: &NodeEnv) -> BTreeMap<String, String> {
    let standard = [
        ("PATH", HOOKS_PATH.to_owned()),
        ("GANETI_HOOKS_VERSION", HOOKS_VERSION.to_owned()),
        ("GANETI_HOOKS_PHASE", call.phase.as_str().to_owned()),
        ("GANETI_HOOKS_PATH", call.hook.clone()),
        ("GANETI_DATA_DIR", env.state_dir.display().to_string()),
    ];
    let standard = standard.into_iter().map(|(name, value)| (name.to_owned(), value));
    call.env.clone().into_iter().chain(standard).collect()
}

/// Why a script counts as failed. `output` is what the script printed, on one line.
#[derive(Debug, thiserror::Error)]
enum ScriptError {
    #[error("not run: earlier scripts used up the time limit")]
    NoTimeLeft,
    #[error("{output}")]
    Failed { output: String },
    #[error("killed after {timeout:.0?}: {output}")]
    TimedOut { timeout: Duration, output: String },
    #[error("Hook script execution error")]
    Execution(#[source] CommandError),
}

/// Runs a script, and kills it at `deadline`.
async fn run(
    env: &NodeEnv,
    script: &Script,
    variables: &BTreeMap<String, String>,
    deadline: Instant,
) -> Result<(), ScriptError> {
    let time_left = deadline.saturating_duration_since(Instant::now());
    if time_left.is_zero() {
        return Err(ScriptError::NoTimeLeft);
    }
    let command = Command::new(&script.path).only_env(variables.clone()).timeout(time_left);
    match env.scripts.run(command).await {
        Ok(_) => Ok(()),
        Err(CommandError::Failed { stdout_tail, stderr_tail, .. }) => {
            Err(ScriptError::Failed { output: escape_output(&stdout_tail, &stderr_tail) })
        }
        Err(CommandError::TimedOut { timeout, stdout_tail, stderr_tail, .. }) => {
            Err(ScriptError::TimedOut {
                timeout,
                output: escape_output(&stdout_tail, &stderr_tail),
            })
        }
        Err(error) => Err(ScriptError::Execution(error)),
    }
}

/// Joins stdout and stderr into one line of printable ASCII, escaped as in Ganeti.
fn escape_output(stdout: &str, stderr: &str) -> String {
    let both = [stdout, stderr].map(str::trim).into_iter().filter(|text| !text.is_empty());
    let mut line = String::new();
    for character in both.collect::<Vec<_>>().join("\n").chars() {
        match (character, u32::from(character)) {
            ('\t', _) => line.push_str("\\t"),
            ('\n', _) => line.push_str("\\n"),
            ('\r', _) => line.push_str("\\r"),
            (_, 0x20..0x7f) => line.push(character),
            (_, code @ ..0x100) => line.push_str(&format!("\\x{code:02x}")),
            (_, code @ ..0x1_0000) => line.push_str(&format!("\\u{code:04x}")),
            (_, code) => line.push_str(&format!("\\U{code:08x}")),
        }
    }
    line
}

/// Formats a failure with Ganeti's wording.
fn format_failure(failure: &HookFailure) -> String {
    let output = if failure.output.is_empty() { "(no output)" } else { &failure.output };
    format!("On {} script {} failed, output: {output}", failure.node, failure.script)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_output_becomes_one_printable_line() {
        assert_eq!(
            escape_output("no owner\n", "a\tb\u{1b} é €\n"),
            r"no owner\na\tb\x1b \xe9 \u20ac"
        );
        assert_eq!(escape_output(" \n", ""), "");
    }
}
