//! The tags that allow repairs, and the tags in which `harep` keeps its state.

use gantry_model::ids::JobId;

const PREFIX: &str = "ganeti:watcher:autorepair:";

/// A kind of repair. Allowing one kind also allows those listed before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RepairKind {
    FixStorage,
    Migrate,
    Failover,
    Reinstall,
}

impl RepairKind {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::FixStorage => "fix-storage",
            Self::Migrate => "migrate",
            Self::Failover => "failover",
            Self::Reinstall => "reinstall",
        }
    }

    fn from_name(word: &str) -> Option<Self> {
        let kinds = [Self::FixStorage, Self::Migrate, Self::Failover, Self::Reinstall];
        kinds.into_iter().find(|kind| kind.as_str() == word)
    }
}

/// Which repairs are allowed for an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Policy {
    NotEnabled,
    Suspended,
    UpTo(RepairKind),
}

/// Whether a suspension tag has expired; `None` for other tags. A suspension with an invalid time
/// never expires, because a typo must not enable repairs.
pub(super) fn has_expired(tag: &str, now_s: u64) -> Option<bool> {
    let rest = tag.strip_prefix(PREFIX)?.strip_prefix("suspend")?;
    Some(
        rest.strip_prefix(':')
            .and_then(|time| time.parse().ok())
            .is_some_and(|end: u64| end <= now_s),
    )
}

/// Derives the policy from the tags of the instance, its group and the cluster, in this order. The
/// first level with a relevant tag decides.
pub(super) fn derive_policy(levels: [&[String]; 3], now_s: u64) -> Policy {
    // During a cluster merge, the nodes of the incoming instances are offline but not broken.
    if levels[0].iter().any(gantry_model::messages::is_merge_tag) {
        return Policy::Suspended;
    }
    let suspends = |tag: &String| has_expired(tag, now_s) == Some(false);
    let level_policy = |tags: &[String]| {
        if tags.iter().any(suspends) {
            return Some(Policy::Suspended);
        }
        let kinds = tags.iter().filter_map(|tag| RepairKind::from_name(tag.strip_prefix(PREFIX)?));
        kinds.min().map(Policy::UpTo)
    };
    levels.into_iter().find_map(level_policy).unwrap_or(Policy::NotEnabled)
}

/// The progress of a repair. If a repair has two tags, the greater stage is the more recent one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Pending,
    NotPermitted,
    Success,
    Failure,
}

const RESULTS: [(Stage, &str); 3] =
    [(Stage::NotPermitted, "enoperm"), (Stage::Success, "success"), (Stage::Failure, "failure")];

/// A `pending` or `result` tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Repair {
    pub(super) kind: RepairKind,
    pub(super) id: String,
    /// Seconds since the Unix epoch.
    pub(super) at_s: u64,
    pub(super) stage: Stage,
    pub(super) jobs: Vec<JobId>,
}

impl Repair {
    pub(super) fn from_tag(tag: &str) -> Option<Self> {
        let parts: Vec<&str> = tag.strip_prefix(PREFIX)?.split(':').collect();
        let (kind, id, at, stage, jobs) = match parts[..] {
            ["pending", kind, id, at, jobs] => (kind, id, at, Stage::Pending, jobs),
            ["result", kind, id, at, result, jobs] => {
                (kind, id, at, RESULTS.into_iter().find(|(_, name)| *name == result)?.0, jobs)
            }
            _ => return None,
        };
        let jobs = jobs.split('+').filter(|job| !job.is_empty()).map(|job| job.parse().ok());
        let kind = RepairKind::from_name(kind)?;
        let at_s = at.parse().ok()?;
        Some(Self { kind, id: id.to_owned(), at_s, stage, jobs: jobs.collect::<Option<_>>()? })
    }

    pub(super) fn to_tag(&self) -> String {
        let Self { id, at_s, .. } = self;
        let kind = self.kind.as_str();
        let jobs = Vec::from_iter(self.jobs.iter().map(ToString::to_string)).join("+");
        match RESULTS.into_iter().find(|(stage, _)| *stage == self.stage) {
            Some((_, result)) => format!("{PREFIX}result:{kind}:{id}:{at_s}:{result}:{jobs}"),
            None => format!("{PREFIX}pending:{kind}:{id}:{at_s}:{jobs}"),
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("it has two pending repairs; remove the tag of one")]
pub(super) struct TwoPendingRepairs;

/// Returns the repair that determines the instance's status: the first failed one, or else the
/// pending one, or else the latest.
///
/// # Errors
/// [`TwoPendingRepairs`] if several are pending, because it is unclear which one to wait for.
pub(super) fn find_current_repair(tags: &[String]) -> Result<Option<Repair>, TwoPendingRepairs> {
    let repairs: Vec<Repair> = tags.iter().filter_map(|tag| Repair::from_tag(tag)).collect();
    let is_last = |repair: &&Repair| {
        repairs.iter().all(|other| other.id != repair.id || other.stage <= repair.stage)
    };
    let in_stage =
        |stage| repairs.iter().filter(is_last).filter(move |repair| repair.stage == stage);
    if let Some(failure) = in_stage(Stage::Failure).min_by_key(|repair| repair.at_s) {
        return Ok(Some(failure.clone()));
    }
    if in_stage(Stage::Pending).count() > 1 {
        return Err(TwoPendingRepairs);
    }
    let latest = || repairs.iter().filter(is_last).max_by_key(|repair| repair.at_s);
    Ok(in_stage(Stage::Pending).next().or_else(latest).cloned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tags(words: &str) -> Vec<String> {
        words.split_whitespace().map(|word| format!("{PREFIX}{word}")).collect()
    }

    // covers: S205 S206 S207 S212 S213 S214 S215 S216
    #[test]
    fn the_nearest_object_and_its_most_restrictive_tag_decide() {
        let cases = [
            (["", "", ""], Policy::NotEnabled),
            (["", "", "reinstall fix-storage"], Policy::UpTo(RepairKind::FixStorage)),
            (["failover", "", "reinstall fix-storage"], Policy::UpTo(RepairKind::Failover)),
            (["", "suspend", "failover"], Policy::Suspended),
            (["migrate", "suspend", ""], Policy::UpTo(RepairKind::Migrate)),
            (["failover suspend:101", "", ""], Policy::Suspended),
            (["suspend:100", "", "failover"], Policy::UpTo(RepairKind::Failover)),
            (["suspend:100 suspend", "", "failover"], Policy::Suspended),
            (["suspend:tomorrow", "", "failover"], Policy::Suspended),
        ];
        for (levels, expected) in cases {
            let level_tags = levels.map(tags);
            assert_eq!(
                derive_policy(level_tags.each_ref().map(Vec::as_slice), 100),
                expected,
                "{levels:?}"
            );
        }
    }

    #[test]
    fn a_merge_suspends_only_the_incoming_instances() {
        let merge = [gantry_model::messages::MergeTags::for_cluster(
            gantry_model::ids::ClusterUuid(uuid::Uuid::nil()),
        )
        .pending];
        let allowed = tags("failover");
        let cluster = [&merge[..], &allowed].concat();
        assert_eq!(derive_policy([&[], &[], &cluster], 0), Policy::UpTo(RepairKind::Failover));
        assert_eq!(derive_policy([&merge, &[], &allowed], 0), Policy::Suspended);
    }

    // covers: S218 S220 V81 V82
    #[test]
    fn failure_takes_precedence_over_pending_and_pending_over_success() {
        let failure = "result:failover:a:5:failure:3+4";
        let pending = "pending:migrate:b:6:7";
        let success = "result:migrate:c:9:success:8";
        let cases = [
            (format!("{success} {pending} result:migrate:d:7:failure:9 {failure}"), failure),
            (format!("{success} {pending}"), pending),
            (format!("result:reinstall:e:8:enoperm: {success} pending:migrate:c:1:8"), success),
        ];
        for (words, expected) in cases {
            let repair = find_current_repair(&tags(&words)).expect("clear").expect("there is one");
            assert_eq!([repair.to_tag()], *tags(expected));
        }
        assert!(find_current_repair(&tags("pending:migrate:a:1:2 pending:migrate:b:1:3")).is_err());
    }
}
