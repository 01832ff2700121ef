//! Tags that define placement rules, as in hbal(1).
//!
//! | cluster tag | meaning |
//! | --- | --- |
//! | `htools:iextags:X` | instances that share a tag starting with `X` must not share a primary |
//! | `htools:nlocation:X` | node tags `X:…` name failure domains |
//! | `htools:desiredlocation:X` | instance tags starting with `X` name a desired location |
//! | `htools:migration:X` | guests only migrate to nodes that have the source's tags `X:…` |
//! | `htools:allowmigration:a::b` | nodes tagged `b` also accept guests from nodes tagged `a` |
//!
//! A node tagged `htools:standby:…` is powered off to save energy, and `hsqueeze` may power it on.

use std::collections::BTreeMap;

use crate::description::{Instance, Node};

const EXCLUSION_PREFIX: &str = "htools:iextags:";
const LOCATION_PREFIX: &str = "htools:nlocation:";
const DESIRED_LOCATION_PREFIX: &str = "htools:desiredlocation:";
const MIGRATION_PREFIX: &str = "htools:migration:";
const ALLOW_MIGRATION_PREFIX: &str = "htools:allowmigration:";
const STANDBY_PREFIX: &str = "htools:standby:";

/// Turns a rule that keeps instances apart into an exclusion tag. No real tag contains a space.
const APART_PREFIX: &str = "keep apart ";

/// The tag that `hsqueeze` adds to the nodes that it powers off.
pub const STANDBY_AUTO: &str = "htools:standby:auto";

/// Whether a node has a standby tag.
#[must_use]
pub fn is_standby(node: &Node) -> bool {
    node.tags.iter().any(|tag| tag.starts_with(STANDBY_PREFIX))
}

/// Maps each distinct string to a number.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interner(BTreeMap<String, u32>);

impl Interner {
    fn intern(&mut self, text: &str) -> u32 {
        if let Some(&number) = self.0.get(text) {
            return number;
        }
        let number = u32::try_from(self.0.len()).unwrap_or(u32::MAX);
        self.0.insert(text.to_owned(), number);
        number
    }

    /// Interns `texts` and returns the numbers sorted and without duplicates.
    fn intern_all<'a>(&mut self, texts: impl Iterator<Item = &'a String>) -> Box<[u32]> {
        let mut numbers: Vec<u32> = texts.map(|text| self.intern(text)).collect();
        numbers.sort_unstable();
        numbers.dedup();
        numbers.into()
    }
}

/// A cluster's tag rules, and the interned tags that matched them.
#[derive(Clone, Debug, Default)]
pub(crate) struct TagRules {
    exclusion: Vec<String>,
    locations: Vec<String>,
    desired_locations: Vec<String>,
    migration: Vec<String>,
    allowed_migrations: Vec<(String, String)>,
    tags: Interner,
}

impl TagRules {
    /// Extracts the rules from the cluster tags. `extra_exclusion` adds exclusion tag prefixes.
    pub(crate) fn new(cluster_tags: &[String], extra_exclusion: &[String]) -> Self {
        let values_of = |prefix: &str| {
            let values = cluster_tags.iter().filter_map(|tag| tag.strip_prefix(prefix));
            values.filter(|name| !name.is_empty()).map(str::to_owned).collect::<Vec<_>>()
        };
        let node_prefixes = |prefix| {
            let names: Vec<String> = values_of(prefix);
            names.into_iter().map(|name| format!("{name}:")).collect()
        };
        let mut exclusion: Vec<String> =
            extra_exclusion.iter().map(|name| format!("{name}:")).collect();
        exclusion.extend(values_of(EXCLUSION_PREFIX));
        let allowed = values_of(ALLOW_MIGRATION_PREFIX);
        let pair = |text: &String| {
            let (from, to) = text.split_once("::").filter(|(_, to)| !to.contains("::"))?;
            Some((from.to_owned(), to.to_owned()))
        };
        Self {
            exclusion,
            locations: node_prefixes(LOCATION_PREFIX),
            desired_locations: values_of(DESIRED_LOCATION_PREFIX),
            migration: node_prefixes(MIGRATION_PREFIX),
            allowed_migrations: allowed.iter().filter_map(pair).collect(),
            tags: Interner::default(),
        }
    }

    /// The tag that was interned as `number`; `None` if that stands for a rule.
    pub(crate) fn text(&self, number: u32) -> Option<&str> {
        let (text, _) = self.tags.0.iter().find(|(_, known)| **known == number)?;
        (!text.starts_with(APART_PREFIX)).then_some(text.as_str())
    }

    pub(crate) fn exclusion_tags(&mut self, instance: &Instance) -> Box<[u32]> {
        let rules = instance.constraints.apart.iter().map(|rule| format!("{APART_PREFIX}{rule}"));
        let rules: Vec<String> = rules.collect();
        self.tags.intern_all(filter_by_prefixes(&instance.tags, &self.exclusion).chain(&rules))
    }

    pub(crate) fn desired_locations(&mut self, instance: &Instance) -> Box<[u32]> {
        self.tags.intern_all(filter_by_prefixes(&instance.tags, &self.desired_locations))
    }

    pub(crate) fn locations(&mut self, node: &Node) -> Box<[u32]> {
        self.tags.intern_all(filter_by_prefixes(&node.tags, &self.locations))
    }

    /// The tags that a migration target must accept to take guests from this node.
    pub(crate) fn migration_tags(&mut self, node: &Node) -> Box<[u32]> {
        self.tags.intern_all(filter_by_prefixes(&node.tags, &self.migration))
    }

    /// The migration tags that this node accepts: its own, and those that `allowmigration` adds.
    pub(crate) fn accepted_migration_tags(&mut self, node: &Node) -> Box<[u32]> {
        let own: Vec<&String> = filter_by_prefixes(&node.tags, &self.migration).collect();
        let allowed = self.allowed_migrations.iter();
        let extra = allowed.filter(|(_, to)| own.contains(&to)).map(|(from, _)| from);
        self.tags.intern_all(own.iter().copied().chain(extra))
    }
}

fn filter_by_prefixes<'a>(
    tags: &'a [String],
    prefixes: &[String],
) -> impl Iterator<Item = &'a String> {
    tags.iter().filter(|tag| prefixes.iter().any(|prefix| tag.starts_with(prefix)))
}

/// Counts the numbers that two sorted lists have in common.
#[must_use]
pub(crate) fn count_common(a: &[u32], b: &[u32]) -> i64 {
    let mut a = a.iter().peekable();
    let mut b = b.iter().peekable();
    let mut n = 0;
    while let (Some(first), Some(second)) = (a.peek(), b.peek()) {
        match first.cmp(second) {
            std::cmp::Ordering::Less => drop(a.next()),
            std::cmp::Ordering::Greater => drop(b.next()),
            std::cmp::Ordering::Equal => {
                n += 1;
                a.next();
                b.next();
            }
        }
    }
    n
}
