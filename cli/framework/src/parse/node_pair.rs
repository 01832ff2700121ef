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
    let refuse = |given: &str, expected| ParseError::new("node", given, expected).in_command();
    let name = |given: &str| {
        let expected = "the name of a node, or two of them as primary:secondary";
        NodeName::new(given).map_err(|_| refuse(given, expected))
    };
    let (primary, secondary) = match text.split_once(':') {
        // An empty name after the colon is an error: it usually comes from an unset shell variable.
        Some((primary, secondary)) => (name(primary)?, Some(name(secondary)?)),
        None => (name(text)?, None),
    };
    if secondary.as_ref() == Some(&primary) {
        return Err(refuse(text, "two different nodes"));
    }
    Ok(NodePair { primary, secondary })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<(String, Option<String>)> {
        let pair = parse_node_pair(text).ok()?;
        Some((pair.primary.to_string(), pair.secondary.map(|name| name.to_string())))
    }

    // covers: C205
    #[test]
    fn a_colon_stands_before_the_secondary() {
        let one = "node1.example".to_owned();
        let two = "node2".to_owned();
        assert_eq!(read("node1.example"), Some((one.clone(), None)));
        assert_eq!(read("node1.example:node2"), Some((one, Some(two))));
    }

    // covers: C205
    #[test]
    fn what_is_no_pair_is_refused() {
        for text in ["", ":", "node1:", ":node2", "a:b:c", "a:b c", "a b", "node1:NODE1"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
