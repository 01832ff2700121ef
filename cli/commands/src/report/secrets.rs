//! Removes the values in which users may have put secrets, although Gantry treats them as public.

use std::collections::BTreeSet;

use serde_json::Value;

const HIDDEN: &str = "<hidden>";

/// The fields of the configuration and of opcodes whose values are free text, or are passed to
/// scripts.
const FREE_TEXT_FIELDS: [&str; 13] = [
    "bootloader_args",
    "default_iallocator_params",
    "extra_config",
    "fence_address",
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

/// What precedes the output of another program in our errors. The daemon's log escapes line breaks.
const OUTPUT_MARKERS: [&str; 5] = [" ends: ", "output: ", "helper: ", "\n", "\\n"];

/// The values that were taken from documents, and their words.
#[derive(Default)]
pub(super) struct Secrets {
    texts: BTreeSet<String>,
}

impl Secrets {
    /// Hides the free text and the URLs in a configuration or an opcode, and remembers them.
    pub(super) fn take_from(&mut self, document: &mut Value) {
        self.take(document, false);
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
        edit_strings(value, &|text| {
            *text = hide_urls(text);
            // A text sorts after its own beginning, which must not be replaced first.
            for secret in self.texts.iter().rev() {
                if text.contains(secret) {
                    *text = text.replace(secret, HIDDEN);
                }
            }
        });
    }
}

fn edit_strings(value: &mut Value, edit: &impl Fn(&mut String)) {
    match value {
        Value::String(text) => edit(text),
        Value::Array(items) => items.iter_mut().for_each(|item| edit_strings(item, edit)),
        Value::Object(fields) => fields.values_mut().for_each(|field| edit_strings(field, edit)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Cuts each string of a document where it begins to quote the arguments or the output of another
/// program. Those can contain values that the configuration no longer has, or never had.
pub(super) fn hide_output(value: &mut Value) {
    edit_strings(value, &|text| {
        if let Some(start) = find_output(text) {
            *text = format!("{} {HIDDEN}", text[..start].trim_end());
        }
    });
}

fn find_output(text: &str) -> Option<usize> {
    // Errors quote command lines in backticks, and also the commands that they recommend.
    let openings = text.match_indices('`').step_by(2).map(|(index, _)| index + 1);
    let arguments = openings.filter_map(|start| {
        let (program, _) = text[start..].split_once(' ')?;
        let is_advice = program == "gantry" || program.starts_with("gnt-") || program.contains('`');
        (!is_advice).then_some(start + program.len())
    });
    let outputs =
        OUTPUT_MARKERS.iter().filter_map(|marker| Some(text.find(marker)? + marker.len()));
    arguments.chain(outputs).min()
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

        let mut secrets = Secrets::default();
        secrets.take_from(&mut configuration);
        secrets.hide_in(&mut log);

        assert_eq!(
            configuration,
            json!({ "web1": { "osparams": { "user-data": HIDDEN }, "os": "a" } })
        );
        assert_eq!(log, json!(["the script printed: chpasswd root:<hidden>"]));
    }

    #[test]
    fn the_arguments_and_the_output_of_programs_are_cut_off() {
        let advice = "run `gantry node list`, or `doctor` there";
        let mut texts = json!([
            "start: `/usr/bin/qemu -object secret,data=x` ended with 1",
            "could not start instance a; log ends: \"data=x\"",
            "script create failed\n+ pw=x",
            "fault=\"script create failed\\n+ pw=x\"",
            advice,
        ]);

        hide_output(&mut texts);

        let expected = [
            "start: `/usr/bin/qemu <hidden>",
            "could not start instance a; log ends: <hidden>",
            "script create failed <hidden>",
            "fault=\"script create failed\\n <hidden>",
            advice,
        ];
        assert_eq!(texts, json!(expected));
    }

    #[test]
    fn only_the_scheme_of_a_url_remains() {
        let text = "cannot post to https://chat.example/hooks/T0K3N?key=1 twice";
        assert_eq!(hide_urls(text), "cannot post to https://<hidden> twice");
    }
}
