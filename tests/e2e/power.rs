//! Tests the out-of-band helper as a real program, with the cases from Ganeti's QA suite.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use crate::fixture::Cluster;

/// A helper script that records its arguments and reads its output and exit code from two files.
struct OobHelper {
    directory: PathBuf,
}

impl OobHelper {
    fn new(cluster: &Cluster) -> Self {
        let directory = cluster.node(1).state_dir.join("oob");
        fs::create_dir(&directory).expect("a directory");
        let helper = Self { directory };
        let dir = helper.directory.display();
        let text = format!(
            "#!/bin/sh\necho \"$@\" > {dir}/called\ncat {dir}/data\nexit $(cat {dir}/code)\n"
        );
        fs::write(helper.directory.join("oob"), text).expect("written");
        let mode = fs::Permissions::from_mode(0o700);
        fs::set_permissions(helper.directory.join("oob"), mode).expect("it may be run");
        helper
    }

    fn set_response(&self, data: &str, code: u8) {
        fs::write(self.directory.join("data"), data).expect("written");
        fs::write(self.directory.join("code"), code.to_string()).expect("written");
    }

    fn last_call(&self) -> String {
        fs::read_to_string(self.directory.join("called")).expect("it was called").trim().to_owned()
    }
}

// covers: T69 C115 C124 X201
#[test]
fn helper_responses_are_interpreted_as_in_ganeti() {
    let cluster = Cluster::with_nodes(2);
    let helper = OobHelper::new(&cluster);
    let parameter = format!("oob_program={}/oob", helper.directory.display());
    let node = ["node", "modify", "-f", "--master-capable=no", "--node-parameters", &parameter];
    cluster.gantry(&[&node[..], &["node2.t"]].concat()).success();
    let health = r#"[["temp", "OK"], ["disk0", "CRITICAL"]]"#;
    // The helper's output, its exit code, and the commands that must succeed.
    let cases = [
        ("", 0, &["on", "off", "cycle"][..]),
        (r#"{"powered": true}"#, 0, &["status"]),
        (health, 0, &["health"]),
        (health, 1, &[]),
        ("", 1, &[]),
    ];
    for (data, code, successful_verbs) in cases {
        helper.set_response(data, code);
        for verb in ["on", "off", "cycle", "status", "health"] {
            let (args, expected_call) = match verb {
                "health" => (vec!["node", "health", "node2.t"], "health node2.t".to_owned()),
                _ => {
                    (vec!["node", "power", "-f", verb, "node2.t"], format!("power-{verb} node2.t"))
                }
            };
            let output = cluster.gantry(&args);
            assert_eq!(helper.last_call(), expected_call);
            let succeeds = successful_verbs.contains(&verb);
            assert_eq!(output.code(), Some(i32::from(!succeeds)), "{output}");
            if verb == "off" {
                let online = ["node", "modify", "-f", "-O", "no", "node2.t"];
                if succeeds {
                    let refused = cluster.gantry(&online);
                    assert!(refused.failure(1).contains("needs to be turned on"), "{refused}");
                    let powered = [&online[..], &["--node-powered", "yes"]].concat();
                    cluster.gantry(&powered).success();
                } else {
                    cluster.gantry(&online).success();
                }
            }
        }
    }
    let master = cluster.gantry(&["node", "power", "-f", "--ignore-status", "off", "node1.t"]);
    assert!(master.failure(1).contains("not allowed for power-off"), "{master}");
}
