//! The rights of a user, from the users file or from the cluster's accounts.

use std::collections::BTreeMap;
use std::str::FromStr;

pub(crate) use gantry_model::accounts::Right;
use gantry_model::accounts::{Accounts, Token, UserName};
use gantry_model::names::ProjectName;
use gantry_model::units::Timestamp;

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
    pub(crate) project: Option<ProjectName>,
}

/// A user's right in a project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) right: Right,
    /// The account that has it. For a user of the provider, this can be a group.
    pub(crate) account: UserName,
    /// Older jobs belong to an earlier project with the same name.
    pub(crate) project_created: Timestamp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rights {
    /// The cluster-wide level. `None` for a user who has access only to some instances.
    pub(crate) cluster_level: Option<Right>,
    scoped: Vec<(Right, Scope)>,
    pub(crate) projects: BTreeMap<ProjectName, Membership>,
}

impl Rights {
    pub(crate) fn anonymous() -> Self {
        Self { cluster_level: Some(Right::List), ..Self::default() }
    }

    /// The rights of an account; none if it does not exist.
    pub(super) fn of_account(accounts: &Accounts, name: &UserName) -> Self {
        let projects = accounts.projects.iter().filter_map(|(project_name, project)| {
            let right = project.members.get(name)?.right();
            let membership =
                Membership { right, account: name.clone(), project_created: project.created };
            Some((project_name.clone(), membership))
        });
        let cluster_level = accounts.users.get(name).and_then(|user| user.right);
        Self { cluster_level, scoped: Vec::new(), projects: projects.collect() }
    }

    /// The rights that both a token and its user have.
    pub(super) fn of_token(accounts: &Accounts, token: &Token) -> Self {
        let mut rights = Self::of_account(accounts, &token.user);
        let everywhere = rights.cluster_level.min(Some(token.right));
        // Without `write`, an administrator's token acts as a member.
        let is_only_member = token.project.is_some() || everywhere == Some(Right::Manage);
        let inherited = everywhere.filter(|_| is_only_member);
        let projects = accounts
            .projects
            .iter()
            .filter(|(name, _)| token.project.as_ref().is_none_or(|only| only == *name));
        let projects = projects.filter_map(|(name, project)| {
            let own = rights.projects.get(name).map(|membership| membership.right);
            let right = own.max(inherited)?.min(token.right).min(Right::Manage);
            let account = token.user.clone();
            Some((name.clone(), Membership { right, account, project_created: project.created }))
        });
        rights.projects = projects.collect();
        rights.cluster_level = match everywhere {
            _ if token.project.is_some() => None,
            Some(Right::Manage) => Some(Right::Operate),
            right => right,
        };
        rights
    }

    /// The user's membership in a project, if it gives at least `right`.
    pub(crate) fn membership(&self, project: &ProjectName, right: Right) -> Option<&Membership> {
        self.projects.get(project).filter(|membership| membership.right >= right)
    }

    /// The right for the instances of a project.
    pub(crate) fn level_in(&self, project: &ProjectName) -> Option<Right> {
        self.projects.get(project).map(|membership| membership.right).max(self.cluster_level)
    }

    pub(crate) fn has(&self, level: Right) -> bool {
        self.cluster_level >= Some(level)
    }

    /// The highest level for any instance.
    pub(crate) fn highest_level(&self) -> Option<Right> {
        let in_projects = self.projects.values().map(|membership| membership.right);
        self.scoped.iter().map(|(level, _)| *level).chain(in_projects).max().max(self.cluster_level)
    }

    pub(crate) fn level_for(&self, instance: &Subject) -> Option<Right> {
        let levels = self
            .scoped
            .iter()
            .filter(|(_, scope)| scope.contains(instance))
            .map(|(level, _)| *level);
        let in_project = instance.project.as_ref().and_then(|project| self.level_in(project));
        levels.chain(in_project).max().max(self.cluster_level)
    }

    /// The first scope that grants the highest level for the instance.
    pub(crate) fn scope_for(&self, instance: &Subject) -> Option<&Scope> {
        let matching = self.scoped.iter().rev().filter(|(_, scope)| scope.contains(instance));
        matching.max_by_key(|(level, _)| level).map(|(_, scope)| scope)
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.cluster_level = self.cluster_level.max(other.cluster_level);
        self.scoped.extend_from_slice(&other.scoped);
        for (project, membership) in &other.projects {
            if self.membership(project, membership.right).is_none() {
                self.projects.insert(project.clone(), membership.clone());
            }
        }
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
            let levels = [Right::List, Right::Read, Right::Operate, Right::Write];
            let level = levels.into_iter().find(|level| level.as_str() == word);
            let level = level
                .ok_or(format!("{word:?} is not a right; choose list, read, operate or write"))?;
            let Some(scope) = scope else {
                rights.cluster_level = rights.cluster_level.max(Some(level));
                continue;
            };
            if level == Right::Write {
                return Err("write cannot be limited to some instances, because a user who can \
                            change an instance controls its node; use operate, or a project"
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
        assert_eq!(level_for("owner:ann", "prod"), Some(Right::Operate));
        assert_eq!(level_for("owner:anna", "dev"), Some(Right::Read));
        assert_eq!(level_for("owner", "prod"), None);
        assert!(!rights.has(Right::List));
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
