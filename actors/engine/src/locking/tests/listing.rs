//! Tests of the rows that `gnt-debug locks` shows.

use super::*;

// covers: L23 L74
#[test]
fn rows_name_lock_mode_owners_and_pending() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=s");
    fixture.acquire(2, "instance/web=x node/a=s");
    fixture.acquire(3, "node/a=x");
    fixture.acquire(5, "node/a=s");
    fixture.acquire(4, "node/a=s");
    fixture.acquire(6, "node/[lockset]=x");
    assert_eq!(
        fixture.rows(),
        [
            "instance/web exclusive [2]",
            "node/[lockset] - [] exclusive:6",
            "node/a shared [1,2] exclusive:3 shared:4,5"
        ]
    );
}

// covers: L23 L74
#[test]
fn rows_come_in_the_order_of_acquisition() {
    let mut fixture = Fixture::default();
    let locks = "cluster/BGL=s instance/[lockset]=s nodegroup/g=s node/a=s node/b=s node-res/a=s \
               network/n=s cluster/config=s";
    fixture.acquire(1, locks);
    let names: Vec<String> = fixture.table.rows().iter().map(|row| row.name.to_string()).collect();
    assert_eq!(names.join("=s ") + "=s", locks);
}

// covers: L23
#[test]
fn an_unused_lock_has_no_row() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=x node/b=x");
    fixture.acquire(2, "node/a=x");
    fixture.acquire(1, "node/b=-");
    fixture.release(2);
    assert_eq!(fixture.rows(), ["node/a exclusive [1]"]);
    fixture.release(1);
    assert!(fixture.rows().is_empty());
}

// covers: L23
#[test]
fn n_held_counts_each_holder_of_each_lock() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=s instance/web=x");
    fixture.acquire(2, "node/a=s");
    fixture.acquire(3, "node/a=x");
    assert_eq!(fixture.table.n_held(), 3, "{:?}", fixture.rows());
    fixture.acquire(1, "node/a=-");
    fixture.release(2);
    assert_eq!(fixture.table.n_held(), 2, "{:?}", fixture.rows());
    fixture.acquire(3, "node/a=s");
    assert_eq!(fixture.table.n_held(), 2, "a downgrade does not add a lock");
    fixture.release(1);
    fixture.release(3);
    assert_eq!(fixture.table.n_held(), 0);
}

// covers: L23 L15
#[test]
fn an_upgrade_is_listed_as_owner_and_as_pending() {
    let mut fixture = Fixture::default();
    fixture.acquire(1, "node/a=s");
    fixture.acquire(2, "node/a=s");
    fixture.acquire(1, "node/a=x");
    assert_eq!(fixture.rows(), ["node/a shared [1,2] exclusive:1"]);
}
