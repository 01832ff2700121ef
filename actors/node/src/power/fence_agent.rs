//! Runs a fence agent. It reads `name=value` lines from its standard input, so that no credential
//! is on its command line.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::time::Duration;

use gantry_host::{Command, CommandError, ExitStatus, Output};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::fence_agent::FenceAgent;
use gantry_model::oob::{HealthStatus, OobAction, OobAnswer};
use gantry_model::opcodes::OOB_TIMEOUT;
use gantry_model::rpc::facts::Fact;
use gantry_wire::ErrorChain;
use tokio::time::Instant;

use crate::env::NodeEnv;

/// The tools to which agents would pass credentials as arguments. An agent that uses one has a
/// parameter such as `ipmitool_path`.
const WRAPPED_TOOLS: [&str; 4] = ["ipmitool", "snmpget", "snmpset", "snmpwalk"];

const WRAPPER_SCRIPT: &str = include_str!("fence_tool.sh");

/// The directory of the wrappers, in the state directory.
const WRAPPERS_DIR: &str = "fence-tools";

/// What such an agent gets instead of a credential. The wrapper knows it too.
const PLACEHOLDER: &str = "gantry-hidden-value";

/// The exit code of `status` for a machine that is off. Python uses it for some errors too.
const EXIT_CODE_OFF: i32 = 2;

/// How long an agent may take to describe itself, for which it only has to start. A lower value
/// fails on a busy master; a higher one could exceed the timeout of the call.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
enum AgentError {
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("it does not describe itself as a fence agent")]
    Metadata(#[source] roxmltree::Error),
    #[error("it cannot switch a machine off and report its power")]
    NoPowerControl,
    #[error("it has no parameter {0}; its manual page lists them")]
    UnknownParameter(String),
    #[error("it takes no {0}; remove that with the line {0}=default in --fence-secrets-from")]
    UnknownSecret(String),
    #[error("the parameter {0} cannot be used, because it would expose the credentials")]
    ExposesSecrets(String),
    #[error(
        "it would ignore fence_plug and might switch another machine; select the machine with \
         fence_address or fence_options"
    )]
    IgnoresPlug,
    #[error("it has not reported whether the machine is on")]
    NoStatus,
}

/// Runs an action. The credentials of `agent` must be unsealed; the fault never contains them.
pub(crate) async fn run(
    env: &NodeEnv,
    agent: &FenceAgent,
    action: OobAction,
    timeout: Duration,
) -> Result<Option<OobAnswer>, Fault> {
    let wrappers = env.state_dir.join(WRAPPERS_DIR);
    env.run_path_io("install the tools of fence agents", &wrappers, install_wrappers).await?;
    let running = async {
        let describe = base_command(agent).args(["-o", "metadata"]).timeout(METADATA_TIMEOUT);
        let known = parse_parameter_names(&env.programs.run(describe).await?.text())?;
        let deadline = Instant::now() + timeout;
        let mut answer = None;
        for (agent, action) in split_by_plug(agent, action) {
            let command = build_command(&agent, action, &known, &wrappers)?
                .timeout(deadline.saturating_duration_since(Instant::now()));
            let latest = parse_answer(action, env.programs.run(command).await)?;
            // One outlet with power keeps the machine on.
            if answer != Some(OobAnswer::Powered(true)) {
                answer = latest;
            }
        }
        Ok(answer)
    };
    running.await.map_err(|error| describe_failure(agent, &error))
}

/// Answers `FactQuery::Power`.
pub(crate) async fn query_power(env: &NodeEnv, agent: &FenceAgent) -> Result<Fact, Fault> {
    let answer = run(env, agent, OobAction::PowerStatus, OOB_TIMEOUT.into()).await?;
    Ok(Fact::Power(answer == Some(OobAnswer::Powered(true))))
}

/// One run of the agent for each outlet. Agents accept a list, but some then switch only its first
/// outlet and report success; see findings/fence-apc-snmp-switches-one-plug.sh.
fn split_by_plug(agent: &FenceAgent, action: OobAction) -> Vec<(FenceAgent, OobAction)> {
    let Some(plugs) = agent.options.get("plug").filter(|plugs| plugs.contains(',')) else {
        return vec![(agent.clone(), action)];
    };
    let actions = match action {
        OobAction::PowerCycle => vec![OobAction::PowerOff, OobAction::PowerOn],
        other => vec![other],
    };
    let mut runs = Vec::new();
    for action in actions {
        for plug in plugs.split(',') {
            let mut single = agent.clone();
            single.options.insert("plug".to_owned(), plug.trim().to_owned());
            runs.push((single, action));
        }
    }
    runs
}

fn base_command(agent: &FenceAgent) -> Command {
    // Python's warnings about the agent's own code would bury its error messages.
    Command::new(&agent.program).env("PYTHONWARNINGS", "ignore")
}

/// Writes nothing if the wrappers are in place, so that a full disk does not prevent fencing.
fn install_wrappers(directory: &Path) -> std::io::Result<()> {
    fs::create_dir_all(directory)?;
    for path in WRAPPED_TOOLS.map(|tool| directory.join(tool)) {
        if fs::read_to_string(&path).is_ok_and(|text| text == WRAPPER_SCRIPT) {
            continue;
        }
        let temporary = tempfile::NamedTempFile::new_in(directory)?.into_temp_path();
        fs::write(&temporary, WRAPPER_SCRIPT)?;
        fs::set_permissions(&temporary, fs::Permissions::from_mode(0o700))?;
        temporary.persist(path)?;
    }
    match symlink("/dev/fd/3", directory.join("snmp.conf")) {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

/// Reads an agent's metadata, and refuses an agent that does not control power.
fn parse_parameter_names(metadata: &str) -> Result<BTreeSet<String>, AgentError> {
    let document = roxmltree::Document::parse(metadata).map_err(AgentError::Metadata)?;
    let elements =
        |tag: &'static str| document.descendants().filter(move |node| node.has_tag_name(tag));
    let has_action = |name| elements("action").any(|node| node.attribute("name") == Some(name));
    // Agents such as fence_scsi only cut a node off from its storage, so they cannot reboot it.
    if !["off", "reboot", "status"].into_iter().all(has_action) {
        return Err(AgentError::NoPowerControl);
    }
    Ok(elements("parameter").filter_map(|node| node.attribute("name")).map(Into::into).collect())
}

fn build_command(
    agent: &FenceAgent,
    action: OobAction,
    known: &BTreeSet<String>,
    wrappers: &Path,
) -> Result<Command, AgentError> {
    // Agents without outlets still list `plug`, as another name for their address.
    if agent.options.contains_key("plug") && known.contains("port_as_ip") {
        return Err(AgentError::IgnoresPlug);
    }
    let mut command = base_command(agent).with_hard_timeout(action == OobAction::PowerOff);
    let mut parameters: BTreeMap<String, String> = agent.options.clone();
    let mut is_wrapped = false;
    for tool in WRAPPED_TOOLS {
        let name = format!("{tool}_path");
        if parameters.contains_key(&name) {
            return Err(AgentError::ExposesSecrets(name));
        }
        if known.contains(&name) && !agent.secrets.is_empty() {
            is_wrapped = true;
            parameters.insert(name, wrappers.join(tool).display().to_string());
        }
    }
    for name in agent.secrets.names() {
        if !known.contains(name) {
            return Err(AgentError::UnknownSecret(name.to_owned()));
        }
        let mut value = agent.secrets.reveal(name).unwrap_or_default();
        if is_wrapped {
            command = command.env(format!("FENCE_{}", name.to_uppercase()), value);
            value = PLACEHOLDER;
        }
        parameters.insert(name.to_owned(), value.to_owned());
    }
    let mut input = format!("action={}\n", action_name(action));
    for (name, value) in parameters {
        // An agent would only warn, and might then switch another machine.
        if !known.contains(&name) {
            return Err(AgentError::UnknownParameter(name));
        }
        // Agents strip one pair of quotes, and otherwise trailing spaces.
        let quote = if value.ends_with([' ', '"']) { "\"" } else { "" };
        input += &format!("{name}={quote}{value}{quote}\n");
    }
    Ok(command.input(input))
}

fn action_name(action: OobAction) -> &'static str {
    match action {
        OobAction::Health | OobAction::PowerStatus => "status",
        OobAction::PowerCycle => "reboot",
        OobAction::PowerOff => "off",
        OobAction::PowerOn => "on",
    }
}

fn parse_answer(
    action: OobAction,
    outcome: Result<Output, CommandError>,
) -> Result<Option<OobAnswer>, AgentError> {
    match action {
        OobAction::PowerStatus => Ok(Some(OobAnswer::Powered(parse_status(outcome)?))),
        OobAction::Health => {
            parse_status(outcome)?;
            Ok(Some(OobAnswer::Health(vec![("controller".to_owned(), HealthStatus::Ok)])))
        }
        OobAction::PowerCycle | OobAction::PowerOff | OobAction::PowerOn => {
            outcome?;
            Ok(None)
        }
    }
}

/// Returns whether the machine is on. The exit code and the output must agree.
fn parse_status(outcome: Result<Output, CommandError>) -> Result<bool, AgentError> {
    let has_line = |text: &str, expected| text.lines().any(|line| line == expected);
    match outcome {
        Ok(output) if has_line(&output.text(), "Status: ON") => Ok(true),
        Ok(_) => Err(AgentError::NoStatus),
        Err(CommandError::Failed {
            status: ExitStatus::Code(EXIT_CODE_OFF), stdout_tail, ..
        }) if has_line(&stdout_tail, "Status: OFF") => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn describe_failure(agent: &FenceAgent, error: &AgentError) -> Fault {
    // The text of a `CommandError` escapes the output, in which a credential could then be missed.
    let mut reason = match error {
        AgentError::Command(CommandError::Failed { status, stderr_tail, .. }) => {
            format!("{stderr_tail} ({status})")
        }
        AgentError::Command(CommandError::TimedOut { timeout, .. }) => {
            format!("it was killed after {timeout:.0?}")
        }
        other => ErrorChain(other).to_string(),
    };
    // Masking only the credential would reveal one that is a word of a known message.
    let mut secrets = agent.secrets.names().filter_map(|name| agent.secrets.reveal(name));
    if secrets.any(|secret| !secret.is_empty() && reason.contains(secret)) {
        reason =
            "it has failed; its message is not shown, because it may contain a credential".into();
    }
    let words: Vec<&str> = reason.split_whitespace().collect();
    Fault::new(FaultCode::EnvironmentError, format!("{}: {}", agent.program, words.join(" ")))
}

#[cfg(test)]
mod tests {
    use gantry_host::{CommandRunner as _, RealRunner};

    use super::*;

    fn failure(code: i32, stdout: &str, stderr: &str) -> CommandError {
        CommandError::Failed {
            command_line: String::new(),
            status: ExitStatus::Code(code),
            stdout_tail: stdout.to_owned(),
            stderr_tail: stderr.to_owned(),
        }
    }

    fn agent(name: &str, secret: &str, value: &str) -> FenceAgent {
        FenceAgent {
            program: format!("/usr/sbin/{name}"),
            options: BTreeMap::new(),
            secrets: [(secret.to_owned(), value.to_owned())].into_iter().collect(),
        }
    }

    async fn describe(agent: &FenceAgent) -> Result<BTreeSet<String>, AgentError> {
        let output = RealRunner.run(base_command(agent).args(["-o", "metadata"])).await?;
        parse_parameter_names(&output.text())
    }

    #[test]
    fn the_exit_code_alone_does_not_prove_that_a_machine_is_off() {
        assert!(matches!(parse_status(Err(failure(2, "Status: OFF", ""))), Ok(false)));
        assert!(parse_status(Err(failure(2, "", "can't open file"))).is_err());
        assert!(parse_status(Err(failure(1, "Status: OFF", ""))).is_err());
    }

    #[test]
    fn a_message_with_a_credential_is_dropped_as_a_whole() {
        let agent = agent("fence_redfish", "password", "hun\"ter");
        let fault = describe_failure(&agent, &failure(1, "", "sent hun\"ter").into());
        assert!(!fault.message.contains("hun"), "{}", fault.message);
        assert!(!fault.message.contains("sent"), "{}", fault.message);
    }

    #[tokio::test]
    #[ignore = "needs fence-agents"]
    async fn agents_that_leave_the_machine_running_are_refused() {
        for name in ["fence_scsi", "fence_ifmib", "fence_brocade"] {
            let described = describe(&agent(name, "password", "")).await;
            assert!(matches!(described, Err(AgentError::NoPowerControl)), "{name}");
        }
        describe(&agent("fence_redfish", "password", "")).await.expect("it controls power");
    }

    #[tokio::test]
    #[ignore = "needs fence-agents"]
    async fn a_plug_is_refused_for_agents_that_would_ignore_it() {
        for name in ["fence_redfish", "fence_ipmilan"] {
            let mut agent = agent(name, "password", "");
            agent.options.insert("plug".to_owned(), "2".to_owned());
            let known = describe(&agent).await.expect("an agent");
            let command = build_command(&agent, OobAction::PowerOff, &known, Path::new("/"));
            assert!(matches!(command, Err(AgentError::IgnoresPlug)), "{name}");
        }
    }

    #[tokio::test]
    #[ignore = "needs fence-agents and snmp"]
    async fn an_snmp_community_reaches_the_device_but_not_the_agent() {
        let device = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
        let port = device.local_addr().expect("bound").port().to_string();
        let mut agent = agent("fence_apc_snmp", "community", "not public");
        for (name, value) in [("ip", "127.0.0.1"), ("ipport", &port), ("plug", "1")] {
            agent.options.insert(name.to_owned(), value.to_owned());
        }
        let wrappers = tempfile::tempdir().expect("a directory");
        install_wrappers(wrappers.path()).expect("installed");
        let known = describe(&agent).await.expect("an agent");
        let command = build_command(&agent, OobAction::PowerStatus, &known, wrappers.path());
        let command = command.expect("valid");
        assert!(command.environment().values().any(|value| value == "not public"));
        let mut packet = [0; 512];
        tokio::select! {
            biased;
            outcome = RealRunner.run(command) => panic!("nothing was sent: {outcome:?}"),
            received = device.recv(&mut packet) => received.expect("a packet"),
        };
        assert!(String::from_utf8_lossy(&packet).contains("not public"));
    }
}
