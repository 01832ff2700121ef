//! Reads untrusted XML. Names are compared without their namespaces, which differ between vendors.

use gantry_model::config::exports::Section;
use roxmltree::{Document, Node, ParsingOptions};

/// The maximum number of XML nodes. It limits the time and memory that a hostile file takes.
const NODES_MAX: u32 = 50_000;

/// The parser's message is escaped, because it repeats parts of the file.
#[derive(Debug, thiserror::Error)]
#[error("its XML is refused: {}", .problem.to_string().escape_debug())]
pub(crate) struct XmlError {
    problem: roxmltree::Error,
}

pub(crate) fn parse(text: &str) -> Result<Document<'_>, XmlError> {
    let options = ParsingOptions { nodes_limit: NODES_MAX, ..ParsingOptions::default() };
    Document::parse_with_options(text, options).map_err(|problem| XmlError { problem })
}

/// An element that may be missing, in which case it has no children, attributes or text.
#[derive(Clone, Copy)]
pub(crate) struct Element<'a>(Option<Node<'a, 'a>>);

impl<'a> Element<'a> {
    pub(crate) fn root(document: &'a Document<'a>) -> Self {
        Self(Some(document.root_element()))
    }

    pub(crate) fn exists(self) -> bool {
        self.0.is_some()
    }

    pub(crate) fn children(self) -> impl Iterator<Item = Self> {
        let nodes = self.0.into_iter().flat_map(|node| node.children());
        nodes.filter(Node::is_element).map(|node| Self(Some(node)))
    }

    pub(crate) fn name(self) -> &'a str {
        self.0.map_or("", |node| node.tag_name().name())
    }

    pub(crate) fn children_named(self, name: &'static str) -> impl Iterator<Item = Self> {
        self.children().filter(move |child| child.name() == name)
    }

    pub(crate) fn child(self, name: &'static str) -> Self {
        self.children_named(name).next().unwrap_or(Self(None))
    }

    pub(crate) fn attribute(self, name: &str) -> Option<&'a str> {
        self.0?
            .attributes()
            .find(|attribute| attribute.name() == name)
            .map(|attribute| attribute.value())
    }

    /// The child `name` whose attribute `key` has this value.
    pub(crate) fn find(self, name: &'static str, key: &str, value: Option<&str>) -> Self {
        let matching = self
            .children_named(name)
            .find(|child| value.is_some() && child.attribute(key) == value);
        matching.unwrap_or(Self(None))
    }

    pub(crate) fn raw_text(self) -> &'a str {
        self.0.and_then(|node| node.text()).unwrap_or_default()
    }

    /// The trimmed text of a child.
    pub(crate) fn text(self, name: &'static str) -> &'a str {
        self.child(name).raw_text().trim()
    }

    pub(crate) fn parameters(self) -> Section {
        self.children()
            .map(|child| (child.name().to_owned(), child.raw_text().to_owned()))
            .collect()
    }
}
