//! Tests of `gantry placement` and its aliases such as `hbal`, on synthetic clusters.
//!
//! The snapshots `placement-*-ganeti.snap` contain exactly what Ganeti 3.0.2's tools print for the
//! same command lines without `--rules 3.0`.

use gantry_model::opcodes::OpCode;
use gantry_model::workflows::WorkflowSpec;
use serde_json::Value;

use crate::harness::Session;

const MIXED: &str = "tests/placement/mixed.data";
const PLAIN: &str = "tests/placement/plain.data";

// covers: C280
#[tokio::test(start_paused = true)]
async fn hbal_alias_makes_the_same_moves_as_ganeti() {
    let lines = [
        format!("hbal --rules 3.0 -t {MIXED} -C"),
        format!("hbal --rules 3.0 -t {MIXED} -l 3 --no-disk-moves"),
        format!("hbal --rules 3.0 -t {MIXED} -E"),
        format!("hbal --rules 3.0 -t {PLAIN} -C -q"),
        format!("hbal --rules 3.0 -t {PLAIN} -g 0.5 --min-gain-limit=100"),
        format!("hbal --rules 3.0 -t {PLAIN} --mond --mond-data=tests/placement/monitoring.json"),
        format!(
            "hbal --rules 3.0 -t {PLAIN} --mond --mond-xen \
             --mond-data=tests/placement/monitoring-xen.json"
        ),
        format!("hbal --rules 3.0 -t {MIXED} --mond --mond-data=tests/placement/monitoring.json"),
    ];
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    Session::new().check("placement-hbal-ganeti", &lines).await;
}

// covers: C281 C283 C285
#[tokio::test(start_paused = true)]
async fn the_other_tools_print_the_same_as_ganeti() {
    let lines = [
        format!("hspace --rules 3.0 -t {PLAIN} --machine-readable --disk-template drbd"),
        format!("hspace --rules 3.0 -t {MIXED} --tiered-alloc=100g,4g,2"),
        format!("hcheck --rules 3.0 -t {PLAIN}"),
        format!("hcheck --rules 3.0 -t {MIXED} --machine-readable"),
        format!("hroller --rules 3.0 -t {MIXED}"),
        format!("hroller --rules 3.0 -t {PLAIN} --force"),
        format!("hinfo --rules 3.0 -t {MIXED} -v"),
    ];
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    Session::new().check("placement-others-ganeti", &lines).await;
}

// covers: C283
#[tokio::test]
async fn memory_that_guests_may_use_does_not_count_as_free() {
    let node = |name: &str| format!("{name}|4000|100|3800|100000|80000|8|N|g-1|1|\n");
    let instance =
        |name: &str, nodes: &str| format!("{name}|2000|10000|1|running|Y|{nodes}|drbd||1|\n");
    let instances = [instance("i1", "n1|n2"), instance("i2", "n2|n1")].concat();
    let nodes = ["n1", "n2"].map(node).concat();
    let file = tempfile::NamedTempFile::new().expect("a file");
    let text = format!("default|g-1|preferred||\n\n{nodes}\n{instances}\n\n");
    std::fs::write(file.path(), text).expect("writable");
    let path = file.path().display();
    let output = Session::new().run(&format!("hcheck --no-capacity-checks -t {path}")).await;
    assert_eq!(output.code.0, 1, "{}", output.stdout);
    assert!(output.stdout.contains("Nodes not N+1 happy: 2"), "{}", output.stdout);
    let info = Session::new().run(&format!("hinfo -t {path}")).await;
    assert!(info.stdout.contains("Cluster is N+1 unhappy"), "{}", info.stdout);
}

// covers: C286
#[tokio::test]
async fn a_node_with_instances_on_shared_storage_is_not_skipped_as_non_redundant() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().display();
    let run = async |template: &str| {
        let nodes = ["n1|4000|100|2900|1000|900|8|M|g", "n2|4000|100|3900|1000|900|8|N|g"];
        let instance = format!("i1|1000|100|1|running|Y|n1||{template}||1");
        let text = format!("g|g|preferred||\n\n{}\n\n{instance}\n\n\n", nodes.join("\n"));
        std::fs::write(file.path(), text).expect("writable");
        let line = format!("hroller --no-headers --skip-non-redundant -t {path}");
        Session::new().run(&line).await.stdout
    };
    assert_eq!(run("sharedfile").await, "n2\nn1\n");
    assert_eq!(run("plain").await, "n2\n");
}

#[tokio::test]
async fn every_tool_supports_json() {
    for tool in ["hbal --algorithm hbal", "hspace", "hcheck", "hroller", "hinfo", "hsqueeze"] {
        let output =
            Session::new().run(&format!("gantry placement {tool} -t {PLAIN} --json")).await;
        let document: Value = serde_json::from_str(&output.stdout)
            .unwrap_or_else(|error| panic!("{tool}: {error}: {}", output.stdout));
        assert!(
            document.as_object().is_some_and(|object| !object.is_empty()),
            "{tool}: {document}"
        );
    }
}

/// Runs `gantry placement hbal --json` and returns the parsed output.
async fn run_hbal_json(options: &str) -> Value {
    let line = format!("gantry placement hbal -t {MIXED} --json {options}");
    let output = Session::new().run(line.trim_end()).await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    serde_json::from_str(&output.stdout).expect("a document")
}

#[tokio::test]
async fn default_algorithm_copies_less_than_hbal_and_scores_no_worse() {
    let default = run_hbal_json("").await;
    let hbal = run_hbal_json("--algorithm hbal").await;
    let number = |document: &Value, key: &str| document[key].as_f64().expect("a number");
    assert!(number(&default, "score") <= number(&hbal, "score") + 1e-8);
    assert!(number(&default, "copied_mib") < number(&hbal, "copied_mib"), "{default}");
    assert!(number(&default, "least_score") <= number(&default, "score"));
}

#[tokio::test]
async fn the_same_seed_and_steps_give_the_same_moves() {
    let options = "--seed 7 --max-steps 500";
    assert_eq!(run_hbal_json(options).await, run_hbal_json(options).await);
}

#[tokio::test]
async fn an_interrupted_search_returns_the_best_moves_so_far() {
    let session = Session { interrupted: true, ..Session::new() };
    let output = session.run(&format!("gantry placement hbal -t {MIXED}")).await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    assert!(output.stderr.contains("best moves so far"), "{}", output.stderr);
}

/// Runs `hbal` on a copy of [`PLAIN`] that `corrupt` has modified, and returns the error output.
async fn run_hbal_on_corrupt_file(corrupt: impl Fn(&str) -> Vec<u8>) -> String {
    let text = std::fs::read_to_string(PLAIN).expect("a file");
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), corrupt(&text)).expect("writable");
    let path = file.path().display().to_string();
    let output = Session::new().run(&format!("gantry placement hbal -t {path}")).await;
    assert_eq!((output.code.0, output.stdout.as_str()), (1, ""), "{}", output.stderr);
    output.stderr.replace(&path, "FILE")
}

#[tokio::test]
async fn an_invalid_file_is_rejected_with_the_line_number() {
    let replaced = |old: &'static str, new: &'static str| {
        move |text: &str| {
            assert!(text.contains(old), "{old}");
            text.replacen(old, new, 1).into_bytes()
        }
    };
    let cases = [
        (
            run_hbal_on_corrupt_file(|text| text.as_bytes()[..700].to_vec()).await,
            "line 14: invalid format",
        ),
        (run_hbal_on_corrupt_file(replaced("n0000|", "n0000\u{0}|")).await, "line"),
        (run_hbal_on_corrupt_file(replaced("|1024|", "|nan|")).await, "line 3: "),
        (run_hbal_on_corrupt_file(replaced("|1024|", "|99999999999999999999|")).await, "line 3: "),
        (run_hbal_on_corrupt_file(replaced("\nn0001|", "\nn0000|")).await, "line 4: "),
        (
            run_hbal_on_corrupt_file(|_| b"\xff\xfe\n".to_vec()).await,
            "line 1: it is not valid UTF-8",
        ),
        (run_hbal_on_corrupt_file(|_| Vec::new()).await, "line 1: "),
    ];
    for (stderr, part) in cases {
        assert!(stderr.starts_with("Error: ") && stderr.contains(part), "{part}: {stderr}");
    }
}

#[tokio::test]
async fn svg_shows_every_node_and_every_move() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("cluster.svg");
    let line = format!("gantry placement hbal -t {PLAIN} --json --svg {}", file.display());
    let output = Session::new().run(&line).await;
    let document: Value = serde_json::from_str(&output.stdout).expect("a document");
    let svg = std::fs::read_to_string(file).expect("an SVG file");
    for node in 0..6 {
        assert!(svg.contains(&format!(">n000{node}</text>")), "{svg}");
    }
    let moves = document["moves"].as_array().expect("moves");
    for step in moves {
        let instance = step["instance"].as_str().expect("a name");
        assert!(svg.contains(&format!(". {instance}</title>")), "{instance}: {svg}");
    }
}

#[tokio::test(start_paused = true)]
async fn exec_runs_only_accepted_moves_and_restarts_no_guest() {
    let session = Session::new();
    session.cluster.make_unbalanced();
    let output = session.run("gantry placement hbal -L -X").await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    let reason = "web1 stays where it is: bridge br7 does not exist there";
    assert!(output.stderr.contains(reason), "{}", output.stderr);
    assert!(!output.stdout.contains("1. web1"), "{}", output.stdout);
    let mut moved = Vec::new();
    let spec = session.cluster.with_workflows(|workflows| workflows.started.remove(0).spec);
    let WorkflowSpec::Moves(plan) = spec else { panic!("{spec:?}") };
    for op in plan.sets.into_iter().flatten().flat_map(|planned| planned.ops) {
        let OpCode::InstanceMigrate(op) = op else { panic!("{op:?}") };
        assert!(!op.allow_failover, "{op:?}");
        moved.push(op.instance_name.to_string());
    }
    moved.sort();
    assert_eq!(moved, ["web2", "web3"]);
}

#[tokio::test]
async fn exec_on_a_text_file_is_rejected_before_the_search() {
    let session = Session::new();
    let from_file = session.run(&format!("gantry placement hbal -t {PLAIN} -X")).await;
    assert_eq!((from_file.code.0, from_file.stdout.as_str()), (1, ""));
    assert!(from_file.stderr.contains("possible only on LUXI"), "{}", from_file.stderr);
}
