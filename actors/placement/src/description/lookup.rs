//! Lookup of names, which may be abbreviated at a dot.

/// A name does not identify exactly one object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// No name matches.
    #[error("unknown name '{0}'")]
    Unknown(String),
    /// Several names start with this abbreviation.
    #[error("ambiguous name '{0}'")]
    Ambiguous(String),
}

/// Returns the index of the name that equals `query`, or else of the only name that starts with
/// `query` and a dot.
///
/// # Errors
/// [`NameError::Unknown`] if no name matches, [`NameError::Ambiguous`] if several do.
pub fn find_name<'a>(
    names: impl Iterator<Item = &'a str> + Clone,
    query: &str,
) -> Result<usize, NameError> {
    if let Some(index) = names.clone().position(|name| name == query) {
        return Ok(index);
    }
    let is_abbreviated =
        |name: &str| name.strip_prefix(query).is_some_and(|rest| rest.starts_with('.'));
    let mut matches =
        names.enumerate().filter(|(_, name)| is_abbreviated(name)).map(|(index, _)| index);
    match (matches.next(), matches.next()) {
        (Some(index), None) => Ok(index),
        (None, _) => Err(NameError::Unknown(query.to_owned())),
        (Some(_), Some(_)) => Err(NameError::Ambiguous(query.to_owned())),
    }
}

/// The longest common suffix of `names` that starts with a dot. Reports omit it from names.
#[must_use]
pub fn common_suffix<'a>(mut names: impl Iterator<Item = &'a str>) -> &'a str {
    let Some(first) = names.next() else { return "" };
    let mut common = first;
    for name in names {
        let same = common.bytes().rev().zip(name.bytes().rev()).take_while(|(a, b)| a == b);
        // The common bytes may start inside a UTF-8 character, but a dot is always a boundary.
        let start = common.len() - same.count();
        let Some(dot) = common.as_bytes()[start..].iter().position(|&byte| byte == b'.') else {
            return "";
        };
        common = &common[start + dot..];
    }
    common.find('.').map_or("", |dot| &common[dot..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_be_abbreviated_at_a_dot() {
        let names = ["web", "db.example.com", "db.example.org", "mail.example.com"];
        let find = |query| find_name(names.into_iter(), query);
        assert_eq!(find("web"), Ok(0));
        assert_eq!(find("mail"), Ok(3));
        assert_eq!(find("mail.example"), Ok(3));
        assert_eq!(find("db"), Err(NameError::Ambiguous("db".to_owned())));
        assert_eq!(find("mai"), Err(NameError::Unknown("mai".to_owned())));
    }

    #[test]
    fn the_common_suffix_starts_with_a_dot() {
        let common = |names: &[&'static str]| common_suffix(names.iter().copied());
        assert_eq!(common(&[]), "");
        assert_eq!(common(&["a.example.com", "b.example.com"]), ".example.com");
        assert_eq!(common(&["a.example.com", "b.xample.com"]), ".com");
        assert_eq!(common(&["a.x", "bä.x", "cö.x"]), ".x");
        assert_eq!(common(&["node1", "node2"]), "");
        assert_eq!(common(&["a", "a"]), "");
    }
}
