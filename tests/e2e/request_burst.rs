//! Tests a client that sends more concurrent requests than an actor handles in one turn.

use futures_util::future::join_all;
use gantry_client::Client;

use crate::fixture::Cluster;

const N_REQUESTS: usize = 400;

#[test]
fn an_actor_answers_a_burst_of_requests_and_keeps_working() {
    let cluster = Cluster::with_one_node();
    let state_dir = cluster.node(1).state_dir.clone();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let client = Client::discover(&state_dir, None).await.expect("connects");
        for _ in 0..10 {
            for answer in join_all((0..N_REQUESTS).map(|_| client.query_locks())).await {
                answer.expect("an answer");
            }
        }
    });
    cluster.gantry(&["debug", "delay", "0.01"]).success();
}
