//! Writes indented XML. `xmlwriter` is not used because it leaves `&` unescaped.

pub(super) type Attributes<'a> = &'a [(&'a str, &'a str)];

/// An XML writer. Names are written unchanged; text and attribute values are escaped.
pub(super) struct XmlWriter {
    text: String,
    open: Vec<&'static str>,
}

impl XmlWriter {
    pub(super) fn new() -> Self {
        Self { text: "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n".to_owned(), open: Vec::new() }
    }

    /// Starts an element with children.
    pub(super) fn open(&mut self, name: &'static str, attributes: Attributes<'_>) {
        self.write_tag(name, attributes, ">\n");
        self.open.push(name);
    }

    pub(super) fn close(&mut self) {
        if let Some(name) = self.open.pop() {
            self.write_tag(&format!("/{name}"), &[], ">\n");
        }
    }

    pub(super) fn write_empty(&mut self, name: &str, attributes: Attributes<'_>) {
        self.write_tag(name, attributes, "/>\n");
    }

    pub(super) fn write_leaf(&mut self, name: &str, text: &str) {
        self.write_tag(name, &[], &format!(">{}</{name}>\n", escape(text)));
    }

    /// Closes all open elements.
    pub(super) fn finish(mut self) -> String {
        while !self.open.is_empty() {
            self.close();
        }
        self.text
    }

    fn write_tag(&mut self, name: &str, attributes: Attributes<'_>, end: &str) {
        self.text += &format!("{}<{name}", "  ".repeat(self.open.len()));
        for (name, value) in attributes {
            self.text += &format!(" {name}=\"{}\"", escape(value));
        }
        self.text += end;
    }
}

fn escape(text: &str) -> String {
    let escape_char = |character: char| match character {
        '&' | '<' | '>' | '"' | '\t' | '\n' => format!("&#{};", u32::from(character)),
        _ => character.to_string(),
    };
    text.chars().map(escape_char).collect()
}
