//! The master must list every row of the instance table that has changed, in any column.

use std::collections::BTreeMap;

use gantry_model::messages::{ChangeCursor, QueryInstancesAt};
use gantry_model::opcodes::OpRequest;
use gantry_model::query::Cell;
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

/// All columns of all instances, by UUID.
async fn read_rows(cluster: &SimCluster, cursor: ChangeCursor) -> BTreeMap<String, Vec<Cell>> {
    let query = QueryInstancesAt { cursor, fields: Vec::new(), instances: Vec::new(), from: None };
    let table = cluster.client().query_instances_at(&query).await.expect("the cursor is known");
    let column = table.fields.iter().position(|field| field.name == "uuid").expect("a column");
    let rows = table.rows.into_iter().map(|row| {
        let Cell::Value(uuid) = &row[column] else { panic!("every instance has a UUID") };
        (uuid.as_str().expect("a text").to_owned(), row)
    });
    rows.collect()
}

#[test]
fn rows_that_are_not_listed_stay_the_same_during_an_instances_life() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let client = cluster.client();
        client.run_ok(ops::create("bystander", MachineNumber(1))).await;
        let mut cursor = client.query_changed_instances(None).await.expect("answered").cursor;
        let mut old = read_rows(&cluster, cursor).await;
        let life: [OpRequest; 5] = [
            ops::mirrored(ops::create("web1", MachineNumber(1)), MachineNumber(2)).into(),
            ops::migrate("web1").into(),
            ops::grow("web1").into(),
            ops::shutdown("web1").into(),
            ops::remove("web1").into(),
        ];
        let mut n_compared = 0;
        let mut n_resets = 0;
        for op in life {
            let job = client.submit_one(op).await;
            while cluster.state().unfinished.contains(&job) {
                let answer = client.query_changed_instances(Some(cursor)).await.expect("answered");
                cursor = answer.cursor;
                let new = read_rows(&cluster, cursor).await;
                let mut unlisted = new.clone();
                // All rows change once, when a new master stops waiting for first reports.
                let Some(rows) = answer.rows else {
                    old = new;
                    n_resets += 1;
                    continue;
                };
                for uuid in rows.changed.iter().chain(&rows.removed) {
                    old.remove(&uuid.to_string());
                    unlisted.remove(&uuid.to_string());
                }
                assert_eq!(unlisted, old);
                n_compared += unlisted.len();
                old = new;
            }
        }
        assert!(n_resets <= 1, "{n_resets} times, all rows had to be read");
        assert!(n_compared > 5, "the master has listed rows that did not change");
    });
}
