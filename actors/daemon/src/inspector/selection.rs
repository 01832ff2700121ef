//! Decides which actors of a node are listed, and describes them. It does no I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{
    ACTOR_ROWS_MAX, ActorList, ActorRow, ActorState, QueryActors, StallRow, TaskRow, TurnAge,
};
use gantry_model::units::{Millis, Timestamp};
use gantry_runtime::ActorInfo;
use gantry_wire::ActorPath;
use tokio::time::Instant;
use uuid::Uuid;

/// The number of actors that the nodes share if the query has no limit. With fewer, a small cluster
/// would not show all its kinds of actors; more are too many to read.
const DEFAULT_ROWS: u32 = 400;

/// The range of the default limit per node. With a lower minimum, one busy actor would hide all
/// others; a higher maximum only adds idle instances.
const DEFAULT_ROWS_PER_NODE_MIN: u32 = 4;
const DEFAULT_ROWS_PER_NODE_MAX: u32 = 60;

/// Maximum length of a pattern, which is sent to every node. It fits a path with the longest name.
const PATTERN_BYTES_MAX: usize = 512;

/// The segment of a pattern that matches any segment.
const WILDCARD: &str = "*";

/// The current time on the monotonic clock and on the wall clock.
#[derive(Clone, Copy)]
pub(super) struct Now {
    pub(super) instant: Instant,
    pub(super) wall: Duration,
}

/// Returns how many actors each of `n_nodes` nodes may list.
pub(super) fn limit_per_node(requested: Option<u32>, n_nodes: usize) -> u32 {
    let n_nodes = u32::try_from(n_nodes).unwrap_or(u32::MAX).max(1);
    let default =
        (DEFAULT_ROWS / n_nodes).clamp(DEFAULT_ROWS_PER_NODE_MIN, DEFAULT_ROWS_PER_NODE_MAX);
    requested.unwrap_or(default).min(ACTOR_ROWS_MAX / n_nodes).max(1)
}

fn split_pattern(pattern: &str) -> Vec<&str> {
    pattern.split('/').filter(|segment| !segment.is_empty()).collect()
}

/// Replaces the name in `/node/NAME` or `/instance/NAME` with the result of `find_uuid`, which gets
/// the first segment and the name.
pub(super) fn replace_name_in_pattern(
    pattern: &str,
    find_uuid: impl Fn(&str, &str) -> Result<Uuid, Fault>,
) -> Result<String, Fault> {
    if pattern.len() > PATTERN_BYTES_MAX {
        let text = format!("the path must have at most {PATTERN_BYTES_MAX} bytes");
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    let segments = split_pattern(pattern);
    let [kind, name, rest @ ..] = segments.as_slice() else { return Ok(pattern.to_owned()) };
    let is_name = *name != WILDCARD && Uuid::try_parse(name).is_err();
    if !is_name || !matches!(*kind, "node" | "instance") {
        return Ok(pattern.to_owned());
    }
    Ok(format!("/{kind}/{}/{}", find_uuid(kind, name)?, rest.join("/")))
}

/// Whether `path` is at or below the path that `pattern` describes.
fn is_selected(pattern: &[&str], path: &ActorPath) -> bool {
    let mut segments = path.segments();
    pattern.iter().all(|wanted| {
        segments.next().is_some_and(|segment| *wanted == WILDCARD || *wanted == segment)
    })
}

/// Lists the most urgent of the selected actors, and counts the others. Among equally urgent ones,
/// rare kinds come first, so that thousands of idle instances do not displace the others.
pub(super) fn select_actors(actors: &[ActorInfo], query: &QueryActors, now: Now) -> ActorList {
    let pattern = split_pattern(query.path.as_deref().unwrap_or_default());
    let mut n_of_kind: BTreeMap<&str, usize> = BTreeMap::new();
    let mut rows = Vec::new();
    for actor in actors.iter().filter(|actor| is_selected(&pattern, &actor.path)) {
        *n_of_kind.entry(actor.kind).or_default() += 1;
        rows.push(describe_actor(actor, now));
    }
    rows.sort_by_cached_key(|row| {
        (Reverse(row.urgency()), n_of_kind[row.kind.as_str()], row.since_last_turn)
    });
    let n_listed = rows.len().min(query.limit.min(ACTOR_ROWS_MAX) as usize);
    let mut omitted: BTreeMap<String, u64> = BTreeMap::new();
    for row in rows.split_off(n_listed) {
        *omitted.entry(row.kind).or_default() += 1;
    }
    ActorList { rows, omitted }
}

fn to_micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn to_millis(time: Duration) -> Millis {
    Millis(to_micros(time) / 1000)
}

fn turn_age(name: &str, age: Duration) -> TurnAge {
    TurnAge { name: name.to_owned(), age: to_millis(age) }
}

/// Returns what an actor is doing, and the message that it is doing it for.
fn find_activity(actor: &ActorInfo, now: Now) -> (ActorState, Option<TurnAge>) {
    if let Some(stall) = actor.last_stall.filter(|stall| !stall.is_over) {
        let age = now.instant.saturating_duration_since(stall.since);
        return (ActorState::Stuck, Some(turn_age(stall.during, age)));
    }
    if actor.is_down {
        return (ActorState::Down, None);
    }
    if let Some(hold) = actor.tasks.iter().find(|group| group.is_hold) {
        return (ActorState::Waiting, Some(turn_age(hold.started_by, hold.oldest)));
    }
    // Other tasks, such as the one that reads a console, say nothing by their age.
    let task = actor.tasks.iter().find(|group| group.is_for_message);
    match task.map(|group| (group.started_by, group.oldest)).or(actor.busy) {
        Some((name, age)) => (ActorState::Busy, Some(turn_age(name, age))),
        None => (ActorState::Idle, None),
    }
}

fn describe_actor(actor: &ActorInfo, now: Now) -> ActorRow {
    let since = |then: Instant| now.instant.saturating_duration_since(then);
    let (state, in_progress) = find_activity(actor, now);
    let tasks = actor.tasks.iter().map(|group| TaskRow {
        oldest: turn_age(group.started_by, group.oldest),
        n_tasks: group.n_tasks,
    });
    ActorRow {
        path: actor.path.clone(),
        kind: actor.kind.to_owned(),
        parent: actor.parent.clone(),
        state,
        mailbox: actor.mailbox_messages,
        handled: actor.handled,
        since_last_turn: actor.since_last_turn.map(to_millis),
        in_progress,
        tasks: tasks.collect(),
        restarts: u64::from(actor.restarts),
        last_failure: actor.last_failure.map(|failure| turn_age(failure.during, since(failure.at))),
        slowest: actor.slowest.first().map(|(name, took)| ((*name).to_owned(), to_micros(*took))),
        stalls: u64::from(actor.stalls),
        last_stall: actor.last_stall.map(|stall| StallRow {
            during: stall.during.to_owned(),
            since: Timestamp(to_micros(now.wall.saturating_sub(since(stall.since)))),
            took: to_millis(stall.took),
            is_over: stall.is_over,
        }),
    }
}

#[cfg(test)]
mod tests {
    use gantry_runtime::{Stall, TaskGroup, Thread};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn now() -> Now {
        Now { instant: Instant::now(), wall: 1000 * SECOND }
    }

    fn idle_actor(kind: &'static str, path: &str) -> ActorInfo {
        ActorInfo {
            path: ActorPath::new(path).expect("valid"),
            kind,
            parent: None,
            thread: Thread::Control,
            mailbox_messages: 0,
            mailbox_bytes: 0,
            handled: 7,
            restarts: 0,
            last_failure: None,
            stalls: 0,
            last_stall: None,
            is_down: false,
            busy: None,
            tasks: Vec::new(),
            since_last_turn: None,
            slowest: Vec::new(),
        }
    }

    fn listed_paths(list: &ActorList) -> Vec<&str> {
        list.rows.iter().map(|row| row.path.as_str()).collect()
    }

    #[test]
    fn stalls_are_reported_in_wall_clock_time() {
        let since = Instant::now();
        let took = Duration::from_micros(700_900);
        let stall = Stall { during: "node.call", since, took, is_over: true };
        let actor = ActorInfo { stalls: 3, last_stall: Some(stall), ..idle_actor("node", "/node") };
        let row = describe_actor(&actor, Now { instant: since + 40 * SECOND, ..now() });
        let expected = StallRow {
            during: "node.call".to_owned(),
            since: Timestamp(960_000_000),
            took: Millis(700),
            is_over: true,
        };
        assert_eq!((row.stalls, row.last_stall), (3, Some(expected)));
    }

    #[test]
    fn an_actor_that_still_blocks_its_thread_is_stuck() {
        let since = Instant::now();
        let stall = Stall { during: "node.call", since, took: SECOND, is_over: false };
        let actor = ActorInfo { last_stall: Some(stall), ..idle_actor("node", "/node") };
        let activity = find_activity(&actor, Now { instant: since + 40 * SECOND, ..now() });
        assert_eq!(activity, (ActorState::Stuck, Some(turn_age("node.call", 40 * SECOND))));
    }

    #[test]
    fn only_the_tasks_of_messages_make_an_actor_busy() {
        let group = |started_by, is_for_message, oldest| TaskGroup {
            started_by,
            is_for_message,
            is_hold: false,
            n_tasks: 1,
            oldest,
        };
        let mut actor = idle_actor("instance", "/instance/1");
        actor.tasks.push(group("then", false, 900 * SECOND));
        assert_eq!(find_activity(&actor, now()), (ActorState::Idle, None));
        actor.tasks.push(group("node.call", true, SECOND));
        let call = turn_age("node.call", SECOND);
        assert_eq!(find_activity(&actor, now()), (ActorState::Busy, Some(call)));
    }

    #[test]
    fn urgent_actors_and_rare_kinds_are_listed_and_the_others_counted() {
        let instance = |number| idle_actor("instance", &format!("/instance/{number}"));
        let mut actors: Vec<ActorInfo> = (0..20_000).map(instance).collect();
        actors[700].mailbox_messages = 3;
        actors[900].is_down = true;
        actors.push(idle_actor("node", "/node/1"));
        let list = select_actors(&actors, &QueryActors { path: None, limit: 3 }, now());
        assert_eq!(listed_paths(&list), ["/instance/900", "/instance/700", "/node/1"]);
        assert_eq!(list.omitted, BTreeMap::from([("instance".to_owned(), 19_998)]));
    }

    #[test]
    fn a_pattern_selects_whole_segments_and_everything_below() {
        let paths = ["/node/1", "/node/1/hv/kvm", "/node/1/storage/lvm", "/node/12"];
        let actors = paths.map(|path| idle_actor("any", path));
        for (pattern, expected) in [
            ("/", &paths[..]),
            ("/node/1", &paths[..3]),
            ("/node/*/storage/", &paths[2..3]),
            ("/no", &paths[..0]),
        ] {
            let query = QueryActors { path: Some(pattern.to_owned()), limit: 10 };
            assert_eq!(listed_paths(&select_actors(&actors, &query, now())), expected, "{pattern}");
        }
    }

    #[test]
    fn the_nodes_of_a_large_cluster_share_the_limit() {
        assert_eq!(limit_per_node(None, 3), DEFAULT_ROWS_PER_NODE_MAX);
        assert_eq!(limit_per_node(None, 100), DEFAULT_ROWS_PER_NODE_MIN);
        assert_eq!(limit_per_node(Some(1000), 1), 1000);
        assert_eq!(limit_per_node(Some(1000), 100), ACTOR_ROWS_MAX / 100);
    }
}
