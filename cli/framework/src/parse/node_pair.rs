//! Parses node pairs: `-n primary:secondary`.

use gantry_model::names::NodeName;

use super::ParseError;

/// The nodes of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodePair {
    /// The node that runs the instance.
    pub primary: NodeName,
    /// The node with the disk replicas, if one was given.
    pub secondary: Option<NodeName>,
}

/// Parses `primary` or `primary:secondary`.
///
/// # Errors
/// If a name is invalid or both names are the same.
pub fn parse_node_pair(text: &str) -> Result<NodePair, ParseError> {
    let invalid =
        |input: &str, expected| ParseError::new("node", input, expected).into_prerequisite();
    let name = |input: &str| {
        let expected = "the name of a node, or two of them as primary:secondary";
        NodeName::new(input).map_err(|_| invalid(input, expected))
    };
    let (primary, secondary) = match text.split_once(':') {
        // An empty name after the colon is an error: it usually comes from an unset shell variable.
        Some((primary, secondary)) => (name(primary)?, Some(name(secondary)?)),
        None => (name(text)?, None),
    };
    if secondary.as_ref() == Some(&primary) {
        return Err(invalid(text, "two different nodes"));
    }
    Ok(NodePair { primary, secondary })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Option<(String, Option<String>)> {
        let pair = parse_node_pair(text).ok()?;
        Some((pair.primary.to_string(), pair.secondary.map(|name| name.to_string())))
    }

    // covers: C205
    #[test]
    fn a_colon_separates_primary_and_secondary() {
        let primary = "node1.example".to_owned();
        let secondary = "node2".to_owned();
        assert_eq!(parse("node1.example"), Some((primary.clone(), None)));
        assert_eq!(parse("node1.example:node2"), Some((primary, Some(secondary))));
    }

    // covers: C205
    #[test]
    fn invalid_pairs_are_rejected() {
        for text in ["", ":", "node1:", ":node2", "a:b:c", "a:b c", "a b", "node1:NODE1"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
