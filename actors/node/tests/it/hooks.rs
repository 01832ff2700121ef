//! Tests that run hook scripts as real processes.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use gantry_hv::HypervisorRegistry;
use gantry_model::hooks::HookPhase;
use gantry_model::rpc::calls::{CallAnswer, CallOutcome};
use gantry_storage::StorageRegistry;

use crate::fixture::{Leader, hooks};
use crate::real::Agent;

fn write_script(dir: &Path, relative_path: &str, text: &str) {
    let path = dir.join("hooks").join(relative_path);
    std::fs::create_dir_all(path.parent().expect("has a parent")).expect("created");
    std::fs::write(&path, text).expect("written");
    std::fs::set_permissions(&path, Permissions::from_mode(0o755)).expect("set");
}

/// covers: X95 X96
#[tokio::test(flavor = "multi_thread")]
async fn a_script_gets_only_the_hook_environment() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path();
    let dump_env =
        format!("#!/bin/sh\nenv > {}/told\nread line || echo no input\n", path.display());
    write_script(path, "instance-start-pre.d/10-tell", &dump_env);
    write_script(
        path,
        "instance-start-pre.d/20-refuse",
        "#!/bin/sh\necho no\necho owner >&2\nexit 3\n",
    );
    write_script(path, "instance-start-pre.d/30-broken", "#!/no/such/interpreter\n");
    write_script(path, "instance-start-post.d/10-fail", "#!/bin/sh\nkill -9 $$\n");
    let no_backends = |_: &_| (HypervisorRegistry::new(), StorageRegistry::new());
    let agent = Agent::start(path, 1, &Leader::default(), no_backends).await;

    let CallOutcome { answer, warnings, .. } = agent.call_ok(1, hooks(HookPhase::Pre)).await;
    let Some(CallAnswer::Denials(denials)) = answer else { panic!("nobody refused") };
    assert_eq!(warnings, [""; 0]);
    let outputs: Vec<(&str, &str)> =
        denials.iter().map(|failure| (failure.script.as_str(), failure.output.as_str())).collect();
    assert_eq!(outputs[0], ("instance-start-pre.d/20-refuse", r"no\nowner"));
    assert_eq!(outputs[1].0, "instance-start-pre.d/30-broken");
    assert!(outputs[1].1.starts_with("Hook script execution error: "), "{outputs:?}");

    let env = std::fs::read_to_string(path.join("told")).expect("it ran");
    let mut env: BTreeMap<&str, &str> =
        env.lines().filter_map(|line| line.split_once('=')).collect();
    // The shell sets these variables itself.
    env.retain(|name, _| !matches!(*name, "PWD" | "SHLVL" | "_" | "OLDPWD"));
    let state_dir = path.display().to_string();
    let expected = [
        ("GANETI_DATA_DIR", state_dir.as_str()),
        ("GANETI_HOOKS_PATH", "instance-start"),
        ("GANETI_HOOKS_PHASE", "pre"),
        ("GANETI_HOOKS_VERSION", "2"),
        ("GANETI_INSTANCE_NAME", "web1"),
        ("PATH", "/sbin:/bin:/usr/sbin:/usr/bin"),
    ];
    assert_eq!(env, BTreeMap::from(expected));

    let post_outcome = agent.call_ok(2, hooks(HookPhase::Post)).await;
    let expected = "On node1 script instance-start-post.d/10-fail failed, output: (no output)";
    assert_eq!((post_outcome.warnings, post_outcome.answer), (vec![expected.to_owned()], None));
    agent.stop().await;
}
