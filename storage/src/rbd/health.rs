//! The checks of `verify` for a Ceph pool: the client's rights, the free space, and Ceph's health.
//!
//! A client with `profile rbd` may not read its own rights. So each right is tested with a request
//! that Ceph first authorizes and then cannot carry out.

use std::collections::BTreeMap;

use gantry_model::config::disks::StoragePool;
use gantry_model::verify::{Code, Problem};
use serde::Deserialize;

use super::pool::CephPool;
use super::{EXIT_ACCESS_DENIED, Image, exit_code, stderr_contains};
use crate::error::StorageError;

/// The name of an image and of an object that do not exist.
const MISSING_NAME: &str = "gantry.test-of-rights";

/// A client address with an invalid port. A valid one would make a new OSD map with each check.
const INVALID_CLIENT: &str = "192.0.2.1:-1/1";

/// The health checks of Ceph that concern guests, whether each is an error, and its meaning. Ceph's
/// own messages have figures that keep changing.
const HEALTH_CHECKS: [(&str, bool, &str); 5] = [
    ("PG_AVAILABILITY", true, "Ceph cannot reach some of its data, so guests may hang"),
    ("PG_DAMAGED", true, "Ceph has found damaged data"),
    ("OSD_DOWN", false, "an OSD of Ceph is down"),
    ("PG_DEGRADED", false, "some data in Ceph have fewer replicas than they should"),
    ("MON_DOWN", false, "a monitor of Ceph is down"),
];

/// The output of `ceph health`.
#[derive(Deserialize)]
struct Health {
    checks: BTreeMap<String, HealthCheck>,
}

#[derive(Deserialize)]
struct HealthCheck {
    #[serde(default)]
    muted: bool,
}

/// Adds what is wrong with a pool to `problems`, and fails if this node cannot write to it.
pub(super) async fn check(
    ceph: &CephPool<'_>,
    pool: &StoragePool,
    problems: &mut Vec<Problem>,
) -> Result<(), StorageError> {
    let health = ceph.run_json::<Health>(ceph.ceph(&["health"])).await;
    let health = health.map_err(|error| ceph.tool_error("ceph", "check", error))?;
    problems.extend(describe_health(&health));
    problems.extend(check_blocklist_right(ceph).await?);
    if health.checks.contains_key("PG_AVAILABILITY") {
        // The other checks need the OSDs. If they hung, this finding would be lost with them.
        return Ok(());
    }
    problems.extend(check_space(ceph, pool).await?);
    Image { pool: *ceph, name: MISSING_NAME }.query_size().await?;
    check_write_right(ceph).await
}

fn describe_health(health: &Health) -> impl Iterator<Item = Problem> {
    let is_raised = |code: &str| health.checks.get(code).is_some_and(|check| !check.muted);
    let raised = HEALTH_CHECKS.into_iter().filter(move |(code, ..)| is_raised(code));
    raised.map(|(_, is_error, text)| {
        let fix = "see `ceph health detail`".to_owned();
        Problem::new(Code::GroupStorage, text.to_owned(), fix).error_if(is_error)
    })
}

async fn check_space(
    ceph: &CephPool<'_>,
    pool: &StoragePool,
) -> Result<Option<Problem>, StorageError> {
    let Some(space) = ceph.measure().await? else {
        let text = format!("the free space of {pool} is unknown");
        let fix = "Ceph needs a running manager for it; see `ceph status`".to_owned();
        return Ok(Some(Problem::new(Code::GroupStorage, text, fix).error_if(false)));
    };
    let fix = format!(
        "guests hang while it is full, so remove disks or snapshots, add OSDs, or raise the quota \
         that `ceph osd pool get-quota {}` shows",
        ceph.name
    );
    Ok(space.check_usage(pool, fix))
}

async fn check_blocklist_right(ceph: &CephPool<'_>) -> Result<Option<Problem>, StorageError> {
    let add = ceph.ceph(&["osd", "blocklist", "add", INVALID_CLIENT, "1"]);
    let Err(error) = ceph.runner.run(add).await else { return Ok(None) };
    if stderr_contains(&error, "unable to parse address") {
        return Ok(None);
    }
    if exit_code(&error) != Some(EXIT_ACCESS_DENIED) {
        return Err(ceph.tool_error("ceph", "test the rights on", error));
    }
    let client = if ceph.user.is_empty() { "admin" } else { ceph.user };
    let text = format!(
        "Ceph's client.{client} may not add to the blocklist, so a failover to this node would fail"
    );
    let fix = "give it `mon 'profile rbd'` with `ceph auth caps`".to_owned();
    Ok(Some(Problem::new(Code::NodeStorage, text, fix)))
}

async fn check_write_right(ceph: &CephPool<'_>) -> Result<(), StorageError> {
    match ceph.runner.run(ceph.rados(&["rm", "--force-full", MISSING_NAME])).await {
        Err(error) if !stderr_contains(&error, "No such file") => {
            Err(ceph.tool_error("rados", "write to", error))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unmuted_checks_that_concern_guests_are_reported() {
        let json = r#"{"status": "HEALTH_WARN", "checks": {"POOL_APP_NOT_ENABLED": {},
            "OSD_DOWN": {"muted": true}, "PG_DEGRADED": {"muted": false}}}"#;
        let health = serde_json::from_str(json).expect("valid");
        let texts: Vec<_> = describe_health(&health).map(|problem| problem.text).collect();
        assert_eq!(texts, ["some data in Ceph have fewer replicas than they should"]);
    }
}
