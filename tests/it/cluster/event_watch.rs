//! Tests that events are pushed to a watch.

use std::time::Duration;

use gantry_model::messages::{EventBatch, EventCursor, QueryEvents, cluster_path};
use gantry_model::units::Millis;
use gantry_runtime::simulate;
use gantry_tests::{SimClient, SimCluster, ops};
use tokio::time::Instant;

const WAIT: Duration = Duration::from_secs(20);

async fn query(client: &SimClient, after: Option<EventCursor>) -> EventBatch {
    let message = QueryEvents { after, wait: Millis(WAIT.as_secs() * 1_000) };
    client.ask(&cluster_path(), &message, 2 * WAIT).await.expect("an answer").expect("events")
}

#[test]
fn the_master_holds_a_request_while_nothing_happens() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        cluster.wait_until_idle().await;
        let client = cluster.client();
        let cursor = query(&client, None).await.cursor;
        let started = Instant::now();
        assert_eq!(query(&client, Some(cursor)).await.events, []);
        assert!(started.elapsed() >= WAIT);
    });
}

#[test]
fn a_waiting_request_is_answered_when_a_job_ends() {
    simulate(async {
        let cluster = SimCluster::new(2, 1).await;
        let client = cluster.client();
        let job = client.submit_one(ops::delay(3_000)).await;
        let cursor = query(&client, None).await.cursor;
        let started = Instant::now();
        let batch = query(&client, Some(cursor)).await;
        assert_eq!(batch.events.len(), 1, "{batch:?}");
        assert!(cluster.state().jobs[&job].end.is_some());
        assert!(started.elapsed() < Duration::from_millis(3_100));
    });
}
