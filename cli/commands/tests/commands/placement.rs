//! Tests of `gantry placement` and its aliases such as `hbal`, on synthetic clusters.
//!
//! The snapshots `placement-*-ganeti.snap` contain exactly what Ganeti 3.0.2's tools print for the
//! same command lines without `--rules 3.0`.

use gantry_model::opcodes::OpCode;
use serde_json::Value;

use crate::harness::Session;

const MIXED: &str = "tests/placement/mixed.data";
const PLAIN: &str = "tests/placement/plain.data";

// covers: C280
#[tokio::test(start_paused = true)]
async fn hbal_by_its_own_name_makes_the_moves_of_ganeti() {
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
async fn the_other_tools_print_what_those_of_ganeti_do() {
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
async fn memory_that_guests_may_use_is_not_there_for_others() {
    let node = |name: &str| format!("{name}|4000|100|3800|100000|80000|8|N|g-1|1|\n");
    let instance =
        |name: &str, nodes: &str| format!("{name}|2000|10000|1|running|Y|{nodes}|drbd||1|\n");
    let instances = [instance("i1", "n1|n2"), instance("i2", "n2|n1")].concat();
    let nodes = ["n1", "n2"].map(node).concat();
    let file = tempfile::NamedTempFile::new().expect("a file");
    let text = format!("default|g-1|preferred||\n\n{nodes}\n{instances}\n\n");
    std::fs::write(file.path(), text).expect("writable");
    let path = file.path().display();
    let ran = Session::new().run(&format!("hcheck --no-capacity-checks -t {path}")).await;
    assert_eq!(ran.code.0, 1, "{}", ran.stdout);
    assert!(ran.stdout.contains("Nodes not N+1 happy: 2"), "{}", ran.stdout);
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
async fn every_tool_has_a_document() {
    for tool in ["hbal --algorithm hbal", "hspace", "hcheck", "hroller", "hinfo", "hsqueeze"] {
        let ran = Session::new().run(&format!("gantry placement {tool} -t {PLAIN} --json")).await;
        let document: Value = serde_json::from_str(&ran.stdout)
            .unwrap_or_else(|why| panic!("{tool}: {why}: {}", ran.stdout));
        assert!(
            document.as_object().is_some_and(|object| !object.is_empty()),
            "{tool}: {document}"
        );
    }
}

/// Runs `gantry placement hbal --json` and returns the parsed output.
async fn balanced(options: &str) -> Value {
    let line = format!("gantry placement hbal -t {MIXED} --json {options}");
    let ran = Session::new().run(line.trim_end()).await;
    assert_eq!(ran.code.0, 0, "{}", ran.stderr);
    serde_json::from_str(&ran.stdout).expect("a document")
}

#[tokio::test]
async fn the_default_copies_less_for_a_score_that_is_as_good() {
    let ours = balanced("").await;
    let theirs = balanced("--algorithm hbal").await;
    let number = |document: &Value, key: &str| document[key].as_f64().expect("a number");
    assert!(number(&ours, "score") <= number(&theirs, "score") + 1e-8);
    assert!(number(&ours, "copied_mib") < number(&theirs, "copied_mib"), "{ours}");
    assert!(number(&ours, "least_score") <= number(&ours, "score"));
}

#[tokio::test]
async fn the_same_seed_and_steps_give_the_same_moves() {
    let options = "--seed 7 --max-steps 500";
    assert_eq!(balanced(options).await, balanced(options).await);
}

#[tokio::test]
async fn a_search_that_is_interrupted_ends_with_moves() {
    let session = Session { interrupted: true, ..Session::new() };
    let ran = session.run(&format!("gantry placement hbal -t {MIXED}")).await;
    assert_eq!(ran.code.0, 0, "{}", ran.stderr);
    assert!(ran.stderr.contains("best moves so far"), "{}", ran.stderr);
}

/// Runs `hbal` on a copy of [`PLAIN`] that `corrupt` has modified, and returns the error output.
async fn refused(change: impl Fn(&str) -> Vec<u8>) -> String {
    let text = std::fs::read_to_string(PLAIN).expect("a file");
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), change(&text)).expect("writable");
    let path = file.path().display().to_string();
    let ran = Session::new().run(&format!("gantry placement hbal -t {path}")).await;
    assert_eq!((ran.code.0, ran.stdout.as_str()), (1, ""), "{}", ran.stderr);
    ran.stderr.replace(&path, "FILE")
}

#[tokio::test]
async fn a_wrong_file_is_refused_with_line_and_field() {
    let replaced = |old: &'static str, new: &'static str| {
        move |text: &str| {
            assert!(text.contains(old), "{old}");
            text.replacen(old, new, 1).into_bytes()
        }
    };
    let cases = [
        (refused(|text| text.as_bytes()[..700].to_vec()).await, "line 14: invalid format"),
        (refused(replaced("n0000|", "n0000\u{0}|")).await, "line"),
        (refused(replaced("|1024|", "|nan|")).await, "line 3: "),
        (refused(replaced("|1024|", "|99999999999999999999|")).await, "line 3: "),
        (refused(replaced("\nn0001|", "\nn0000|")).await, "line 4: "),
        (refused(|_| b"\xff\xfe\n".to_vec()).await, "line 1: it is not valid UTF-8"),
        (refused(|_| Vec::new()).await, "line 1: "),
    ];
    for (said, part) in cases {
        assert!(said.starts_with("Error: ") && said.contains(part), "{part}: {said}");
    }
}

#[tokio::test]
async fn a_picture_has_every_node_and_every_move() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("cluster.svg");
    let line = format!("gantry placement hbal -t {PLAIN} --json --svg {}", file.display());
    let ran = Session::new().run(&line).await;
    let document: Value = serde_json::from_str(&ran.stdout).expect("a document");
    let picture = std::fs::read_to_string(file).expect("a picture");
    for node in 0..6 {
        assert!(picture.contains(&format!(">n000{node}</text>")), "{picture}");
    }
    let moves = document["moves"].as_array().expect("moves");
    for step in moves {
        let instance = step["instance"].as_str().expect("a name");
        assert!(picture.contains(&format!(". {instance}</title>")), "{instance}: {picture}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_moves_that_the_cluster_accepts_are_carried_out_and_no_guest_is_restarted() {
    let session = Session::new();
    session.cluster.is_uneven();
    let ran = session.run("gantry placement hbal -L -X").await;
    assert_eq!(ran.code.0, 0, "{}", ran.stderr);
    let reason = "web1 stays where it is: bridge br7 does not exist there";
    assert!(ran.stderr.contains(reason), "{}", ran.stderr);
    assert!(!ran.stdout.contains("1. web1"), "{}", ran.stdout);
    let mut moved = Vec::new();
    for request in session.cluster.submitted() {
        let OpCode::InstanceMigrate(op) = request.op else { panic!("{request:?}") };
        assert!(!op.allow_failover, "{op:?}");
        moved.push(op.instance_name.to_string());
    }
    moved.sort();
    assert_eq!(moved, ["web2", "web3"]);
}

#[tokio::test]
async fn what_cannot_be_carried_out_is_refused_before_anything_is_looked_for() {
    let session = Session::new();
    let from_file = session.run(&format!("gantry placement hbal -t {PLAIN} -X")).await;
    assert_eq!((from_file.code.0, from_file.stdout.as_str()), (1, ""));
    assert!(from_file.stderr.contains("possible only on LUXI"), "{}", from_file.stderr);
}
