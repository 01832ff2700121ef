//! Tests that a job keeps running if the client that waits for it dies.

use crate::fixture::{Cluster, eventually, require_qemu};

#[test]
#[ignore = "needs QEMU"]
fn a_job_continues_after_its_client_is_killed() {
    require_qemu();
    let cluster = Cluster::with_one_node();
    let args = cluster.add_instance_args(1, "web1.t", &["--print-jobid"]);
    let mut client = cluster.spawn(1, &args.iter().map(String::as_str).collect::<Vec<_>>());
    let job = eventually("the job ID", || {
        let stdout = client.stdout();
        stdout.split_once('\n').map(|(line, _)| line.parse::<u64>().expect("a number"))
    });
    client.kill();
    cluster.gantry(&["job", "wait", &job.to_string()]).success();
    assert_eq!(cluster.list_jobs(), [(job, "success".to_owned())]);
    cluster.wait_for_status("web1.t", "running");
    cluster.wait_until_unlocked();
}
