//! Removes the values in which users may have put secrets, although Gantry treats them as public.

use std::collections::BTreeSet;

use serde_json::Value;

const HIDDEN: &str = "<hidden>";

/// The fields of the configuration whose values are free text, or are passed to scripts.
const FREE_TEXT_FIELDS: [&str; 12] = [
    "bootloader_args",
    "default_iallocator_params",
    "extra_config",
    "fence_options",
    "fence_user",
    "filters",
    "kernel_args",
    "kvm_extra",
    "notes",
    "osparams",
    "parameters",
    "tags",
];

/// A shorter word of a hidden value is not searched in other texts, because it would match ordinary
/// words.
const WORD_CHARS_MIN: usize = 8;

/// The values that were taken from a configuration, and their words.
#[derive(Default)]
pub(super) struct Secrets {
    texts: BTreeSet<String>,
}

impl Secrets {
    /// Hides the free text and the URLs in a configuration.
    pub(super) fn take_from(configuration: &mut Value) -> Self {
        let mut secrets = Self::default();
        secrets.take(configuration, false);
        secrets
    }

    fn take(&mut self, value: &mut Value, is_free_text: bool) {
        match value {
            Value::String(text) if is_free_text && !text.is_empty() => {
                let words = text.split(|c: char| c.is_whitespace() || "=,:\"'".contains(c));
                let parts =
                    words.chain([text.as_str()]).filter(|part| part.len() >= WORD_CHARS_MIN);
                self.texts.extend(parts.map(str::to_owned));
                HIDDEN.clone_into(text);
            }
            Value::String(text) => *text = hide_urls(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.take(item, is_free_text)),
            Value::Object(fields) => {
                for (name, field) in fields {
                    self.take(field, is_free_text || FREE_TEXT_FIELDS.contains(&name.as_str()));
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    /// Hides these values and all URLs in every string of a document.
    pub(super) fn hide_in(&self, value: &mut Value) {
        match value {
            Value::String(text) => {
                *text = hide_urls(text);
                // A text sorts after its own beginning, which must not be replaced first.
                for secret in self.texts.iter().rev() {
                    if text.contains(secret) {
                        *text = text.replace(secret, HIDDEN);
                    }
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.hide_in(item)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.hide_in(field)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

/// Keeps only the scheme of each URL. A token can be in any other part, as with webhooks.
fn hide_urls(text: &str) -> String {
    let hide = |word: &str| match word.split_once("://") {
        Some((scheme, rest)) => {
            let space = &rest[rest.trim_end().len()..];
            format!("{scheme}://{HIDDEN}{space}")
        }
        None => word.to_owned(),
    };
    text.split_inclusive(char::is_whitespace).map(hide).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_parameter_is_hidden_wherever_it_is_quoted() {
        let user_data = "#cloud-config\npassword: correct-horse";
        let mut configuration =
            json!({ "web1": { "osparams": { "user-data": user_data }, "os": "a" } });
        let mut log = json!(["the script printed: chpasswd root:correct-horse"]);

        Secrets::take_from(&mut configuration).hide_in(&mut log);

        assert_eq!(
            configuration,
            json!({ "web1": { "osparams": { "user-data": HIDDEN }, "os": "a" } })
        );
        assert_eq!(log, json!(["the script printed: chpasswd root:<hidden>"]));
    }

    #[test]
    fn only_the_scheme_of_a_url_remains() {
        let text = "cannot post to https://chat.example/hooks/T0K3N?key=1 twice";
        assert_eq!(hide_urls(text), "cannot post to https://<hidden> twice");
    }
}
