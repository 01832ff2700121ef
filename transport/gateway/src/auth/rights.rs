//! User rights, parsed from the options in the users file.

use std::str::FromStr;

/// An access level. Each level includes the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// The lists of API version 2, which Ganeti shows without a login.
    List,
    Read,
    /// Start, stop and reboot instances, and use their consoles.
    Operate,
    /// Full access, which is equivalent to root on all nodes.
    Write,
}

impl Level {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Write => "write",
        }
    }
}

/// The instances that a right applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// A name pattern in which `*` matches any text.
    Name(String),
    Tag(String),
    Group(String),
}

impl Scope {
    fn contains(&self, instance: &Subject) -> bool {
        match self {
            Self::Name(pattern) => matches_pattern(pattern, &instance.name),
            Self::Tag(tag) => instance.tags.contains(tag),
            Self::Group(group) => instance.group == *group,
        }
    }
}

/// The attributes of an instance that scopes are matched against.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Subject {
    pub(crate) name: String,
    pub(crate) uuid: String,
    pub(crate) tags: Vec<String>,
    pub(crate) group: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rights {
    /// The cluster-wide level. `None` for a user who has access only to some instances.
    pub(crate) cluster_level: Option<Level>,
    scoped: Vec<(Level, Scope)>,
}

impl Rights {
    pub(crate) fn anonymous() -> Self {
        Self { cluster_level: Some(Level::List), scoped: Vec::new() }
    }

    pub(crate) fn has(&self, level: Level) -> bool {
        self.cluster_level >= Some(level)
    }

    /// The highest level for any instance.
    pub(crate) fn highest_level(&self) -> Option<Level> {
        self.scoped.iter().map(|(level, _)| *level).max().max(self.cluster_level)
    }

    pub(crate) fn level_for(&self, instance: &Subject) -> Option<Level> {
        let levels = self
            .scoped
            .iter()
            .filter(|(_, scope)| scope.contains(instance))
            .map(|(level, _)| *level);
        levels.max().max(self.cluster_level)
    }

    /// The first scope that grants the highest level for the instance.
    pub(crate) fn scope_for(&self, instance: &Subject) -> Option<&Scope> {
        let matching = self.scoped.iter().rev().filter(|(_, scope)| scope.contains(instance));
        matching.max_by_key(|(level, _)| level).map(|(_, scope)| scope)
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.cluster_level = self.cluster_level.max(other.cluster_level);
        self.scoped.extend_from_slice(&other.scoped);
    }
}

fn matches_pattern(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(rest) = name.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    let rest = parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1));
    rest.is_some_and(|rest| rest.ends_with(last))
}

impl FromStr for Rights {
    type Err = String;

    /// Unlike Ganeti, rejects unknown options: ignoring a mistyped scope would widen the rights.
    fn from_str(options: &str) -> Result<Self, String> {
        if options.is_empty() {
            return Ok(Self::anonymous());
        }
        let mut rights = Self::default();
        for option in options.split(',').map(str::trim) {
            let (word, scope) =
                option.split_once(':').map_or((option, None), |(word, scope)| (word, Some(scope)));
            let levels = [Level::List, Level::Read, Level::Operate, Level::Write];
            let level = levels.into_iter().find(|level| level.as_str() == word);
            let level = level
                .ok_or(format!("{word:?} is not a right; choose list, read, operate or write"))?;
            let Some(scope) = scope else {
                rights.cluster_level = rights.cluster_level.max(Some(level));
                continue;
            };
            if level == Level::Write {
                return Err("write cannot be limited to some instances, because a user who can \
                            change an instance controls its node; use operate"
                    .to_owned());
            }
            let is_value = |(_, value): &(&str, &str)| {
                !value.is_empty() && !value.contains(char::is_whitespace)
            };
            let scope = match scope.split_once('=').filter(is_value) {
                Some(("name", pattern)) => Scope::Name(pattern.to_lowercase()),
                Some(("tag", tag)) => Scope::Tag(tag.to_owned()),
                Some(("group", group)) => Scope::Group(group.to_owned()),
                _ => return Err(format!("{scope:?} must be name=PATTERN, tag=TAG or group=GROUP")),
            };
            rights.scoped.push((level, scope));
        }
        Ok(rights)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_must_match_whole_name() {
        for (pattern, name, expected) in [
            ("web1", "web1", true),
            ("web1", "web10", false),
            ("web*", "web10", true),
            ("web*", "myweb", false),
            ("*.a", "x.a.b", false),
            ("a*a", "a", false),
            ("a*b*b", "ab", false),
            ("a*b*c", "a.b.b.c", true),
        ] {
            assert_eq!(matches_pattern(pattern, name), expected, "{pattern} {name}");
        }
    }

    #[test]
    fn scope_grants_nothing_on_other_instances() {
        let rights: Rights = "read:group=dev, operate:tag=owner:ann".parse().expect("valid");
        let level_for = |tag: &str, group: &str| {
            rights.level_for(&Subject {
                tags: vec![tag.into()],
                group: group.into(),
                ..Subject::default()
            })
        };
        assert_eq!(level_for("owner:ann", "prod"), Some(Level::Operate));
        assert_eq!(level_for("owner:anna", "dev"), Some(Level::Read));
        assert_eq!(level_for("owner", "prod"), None);
        assert!(!rights.has(Level::List));
    }

    #[test]
    fn mistyped_rights_are_rejected() {
        for bad in
            ["raed", "read:tga=a", "read:", "read:tag=", "read,", "write:tag=a", "read write"]
        {
            assert!(bad.parse::<Rights>().is_err(), "{bad}");
        }
    }
}
