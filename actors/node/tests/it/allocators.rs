//! Tests of running iallocators.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use gantry_hv::HypervisorRegistry;
use gantry_model::messages::GatherFacts;
use gantry_model::rpc::calls::node_path;
use gantry_model::rpc::facts::{Fact, FactQuery};
use gantry_storage::StorageRegistry;

use crate::fixture::{Leader, NODE};
use crate::real::Agent;

fn install_allocator(state_dir: &Path, name: &str, text: &str) {
    let path = state_dir.join("iallocators").join(name);
    std::fs::create_dir_all(path.parent().expect("a parent")).expect("created");
    std::fs::write(&path, text).expect("written");
    std::fs::set_permissions(&path, Permissions::from_mode(0o755)).expect("set");
}

async fn run_allocator(agent: &Agent, program: &str, options: &[&str]) -> Fact {
    let query = FactQuery::Allocator {
        program: program.to_owned(),
        options: options.iter().map(|&option| option.to_owned()).collect(),
        request: r#"{"version": 2}"#.to_owned(),
    };
    let gather = GatherFacts { queries: vec![query] };
    let mut facts = agent.ask_at(node_path(NODE), gather).await.expect("answered");
    assert_eq!(facts.len(), 1);
    facts.remove(0)
}

// covers: X150 S37
#[tokio::test]
async fn a_program_gets_its_request_in_a_file_and_then_its_options() {
    let dir = tempfile::tempdir().expect("a directory");
    install_allocator(
        dir.path(),
        "echo",
        "#!/bin/sh\nstat -c %a \"$1\"; cat \"$1\"; shift; echo \" $*\"\n",
    );
    install_allocator(dir.path(), "keep", "#!/bin/sh\necho \"$1\"\n");
    install_allocator(dir.path(), "fail", "#!/bin/sh\necho half; echo full >&2; exit 3\n");
    let no_backends = |_: &_| (HypervisorRegistry::new(), StorageRegistry::new());
    let agent = Agent::start(dir.path(), 1, &Leader::default(), no_backends).await;

    let answer = "600\n{\"version\": 2} --rack=7 --fast\n".to_owned();
    assert_eq!(
        run_allocator(&agent, "echo", &["--rack=7", "--fast"]).await,
        Fact::Allocator { answer }
    );

    let Fact::Allocator { answer } = run_allocator(&agent, "keep", &[]).await else {
        panic!("no answer")
    };
    assert!(Path::new(answer.trim_end()).is_absolute(), "{answer}");
    assert!(!Path::new(answer.trim_end()).exists(), "the request is left at {answer}");

    for (program, reason) in [
        ("fail", "iallocator module 'fail' failed: exit code 3, output 'half\nfull'"),
        ("none", "iallocator module 'none' not found in the search path"),
    ] {
        assert_eq!(
            run_allocator(&agent, program, &[]).await,
            Fact::No { reason: reason.to_owned() }
        );
    }
    agent.stop().await;
}
