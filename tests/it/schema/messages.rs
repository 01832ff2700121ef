//! The messages that released nodes have sent must stay readable.

use std::collections::BTreeMap;

use gantry_link::sim::SimConfig;
use gantry_model::config::JobPlacement;
use gantry_model::formats::Decoders;
use gantry_model::opcodes::RebootType;
use gantry_model::query::Resource;
use gantry_runtime::simulate;
use gantry_store::RaftRequest;
use gantry_tests::{MachineNumber, SimCluster, ops};
use gantry_wire::Message as _;

use super::{list_releases, message_formats, samples_dir};

/// Each line has a wire name, `message` or `reply`, and the body in hexadecimal.
const FILE: &str = "messages.txt";

#[test]
fn the_messages_of_each_release_are_understood() {
    let mut decoders =
        BTreeMap::from([(RaftRequest::WIRE_NAME.to_owned(), Decoders::of::<RaftRequest>())]);
    for format in message_formats() {
        decoders.insert(format.name.replace("message/", ""), format.decoders.expect("a message"));
    }
    for release in list_releases() {
        let text = std::fs::read_to_string(release.join(FILE)).expect("the samples");
        assert!(text.lines().count() > 40, "{text}");
        for line in text.lines() {
            let [name, part, hex] = Vec::from_iter(line.split(' '))[..] else { panic!("{line}") };
            let decoders = decoders.get(name).unwrap_or_else(|| panic!("{name} is gone"));
            let decode = if part == "reply" { decoders.reply } else { decoders.message };
            let body = data_encoding::HEXLOWER.decode(hex.as_bytes()).expect("hexadecimal");
            decode(&body).unwrap_or_else(|error| panic!("the {part} of {name}: {error:?}"));
        }
    }
}

/// Uses a cluster whose jobs run on all nodes, so that most messages cross the network.
async fn exercise(cluster: &mut SimCluster) {
    let [first, second, third] = [1, 2, 3].map(MachineNumber);
    cluster.wait_for_raft_members(3, 0).await;
    let client = cluster.client_at(second);
    client.run_ok(ops::place_jobs(JobPlacement::Spread)).await;
    client.run_ok(ops::mirrored(ops::create("web1", second), third)).await;
    client.run_ok(ops::create("db1", first)).await;
    client.run_ok(ops::migrate("web1")).await;
    client.run_ok(ops::grow("web1")).await;
    client.run_ok(ops::reboot("web1", RebootType::Hard)).await;
    client.run_ok(ops::failover("web1")).await;
    client.run_ok(ops::verify_live()).await;
    let failed = client.submit_one(ops::migrate("db1")).await;
    client.wait(failed).await;

    client.query(Resource::Instance, &["name", "status", "pnode"], &[]).await.expect("a table");
    client.query_cluster().await.expect("the cluster");
    client.query_jobs(vec![failed]).await.expect("the job");
    client.get_instance("web1").await.expect("the instance");
    client.query_health(None).await.expect("the findings");
    client.query_locks().await.expect("the locks");
    client.poll_events(None).await.expect("the events");
    client.list_certificates().await.expect("the certificates");
    client.list_workflows().await.expect("the workflows");
    client.query_repositories().await.expect("the repositories");
    client.query_bin().await.expect("the bin");
    client.query_usage(cluster.node(third)).await.expect("the usage");
    client.archive(vec![failed]).await.expect("archived");
    client.fail_over_master(cluster.node(third)).await.expect("a new master");
    client.run_ok(ops::remove("web1")).await;
}

/// `tests/samples/README.md` says when to run this with `GANTRY_WRITE_SAMPLES=1`.
#[test]
fn this_version_can_write_samples_of_its_messages() {
    let samples = simulate(async {
        let config = SimConfig { keeps_samples: true, ..SimConfig::default() };
        let mut cluster = SimCluster::build(1, 4, config, 3).await;
        exercise(&mut cluster).await;
        cluster.message_samples()
    });
    let mut text = String::new();
    for (name, sample) in samples {
        for (part, body) in [("message", sample.message), ("reply", sample.reply)] {
            text.extend(body.map(|body| format!("{name} {part} {}\n", gantry_wire::hex(&body))));
        }
    }
    assert!(text.lines().count() > 40, "{text}");
    if std::env::var_os("GANTRY_WRITE_SAMPLES").is_some() {
        let path = samples_dir().join(env!("CARGO_PKG_VERSION")).join(FILE);
        std::fs::write(path, text).expect("written");
    }
}
