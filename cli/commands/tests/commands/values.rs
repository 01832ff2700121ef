//! Passes invalid values to every option and positional argument.
//!
//! The arguments come from the clap definitions and the parameters from their tables, so none can
//! be forgotten. `refused.snap` has the message for each kind of value. These tests check what all
//! of them share: the command terminates with the right exit code and one message that names the
//! option, argument or key, and it submits no job.

use std::any::TypeId;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, ArgAction, Command};
use gantry_commands::{Program, build_command};
use gantry_model::config::{DISK_PARAMETERS, DISK_STATE_KEYS, HV_STATE_KEYS, NodeParams};
use gantry_model::params::{BackendParams, FakeParams, KvmParams, ParameterSet as _};

use crate::error_format::error_message;
use crate::samples::{
    FAILING_COMMANDS, Sample, ran_as_expected, run_in_dir, samples, succeeding_session,
};

/// A value that is not a valid name, amount, address or keyword.
const NONSENSE: &str = "no such!";

/// Invalid amounts: negative, with an unknown unit, and too large for any integer type.
const INVALID_AMOUNTS: [&str; 3] = ["-1", "7q", "1000000000000000000000000000000"];

/// The length of an overlong value: longer than any valid name, path or number, but short enough to
/// parse quickly.
const LONG_BYTES: usize = 5000;

/// An option or positional argument that takes a value.
struct ValueSlot<'a> {
    sample: &'a Sample,
    arg: Arg,
    /// Templates for the value. `{}` marks where the invalid value goes.
    templates: Vec<String>,
}

impl ValueSlot<'_> {
    /// The name of the value in the help text.
    fn value_name(&self) -> String {
        let names = self.arg.get_value_names().unwrap_or_default();
        names.first().map_or_else(|| self.arg.get_id().to_string(), ToString::to_string)
    }

    fn is_list(&self) -> bool {
        self.value_name().contains('=') || self.value_name() == "BOUNDS"
    }

    /// Whether clap accepts any text and leaves validation to the command.
    fn accepts_any_text(&self) -> bool {
        let kind = self.arg.get_value_parser().type_id();
        // As in Ganeti, only the job refuses an unknown compression tool.
        let tool = TypeId::of::<gantry_model::opcodes::Compression>();
        [TypeId::of::<String>(), TypeId::of::<OsString>(), TypeId::of::<PathBuf>(), tool]
            .iter()
            .any(|text| kind == *text)
    }

    /// Whether the argument's clap parser accepts `value`.
    fn accepts(&self, value: &str) -> bool {
        let arg = Arg::new("value").value_parser(self.arg.get_value_parser().clone());
        let command = Command::new("one").no_binary_name(true).arg(arg.allow_hyphen_values(true));
        command.try_get_matches_from([value]).is_ok()
    }

    /// The template for the whole value. Paths go under /proc, where nothing can be created.
    fn default_template(&self) -> String {
        let is_path = self.arg.get_value_parser().type_id() == TypeId::of::<PathBuf>();
        if is_path { "/proc/nowhere/{}".to_owned() } else { "{}".to_owned() }
    }

    /// Returns the sample command line with `value` for this argument.
    fn with_value(&self, value: &str) -> Vec<OsString> {
        match self.arg.get_long() {
            Some(long) => self.sample.with_args(&[&format!("--{long}"), value]),
            // Options that followed the value would become part of the shell command.
            None if self.arg.is_trailing_var_arg_set() => {
                let mut words = self.sample.with_args(&[]);
                words.push(value.into());
                words
            }
            None if matches!(self.arg.get_action(), ArgAction::Append) => {
                self.sample.with_args(&[value])
            }
            None => {
                let root = build_command(Program::from_path(self.sample.words[0].as_ref()));
                let mut matches =
                    root.try_get_matches_from(&self.sample.words).expect("an example");
                while let Some((_, sub_matches)) = matches.remove_subcommand() {
                    matches = sub_matches;
                }
                let sample_value = matches
                    .get_raw(self.arg.get_id().as_str())
                    .and_then(|mut values| values.next());
                let index =
                    self.sample.words.iter().rposition(|word| Some(word.as_ref()) == sample_value);
                let mut words = self.sample.with_args(&[]);
                match index {
                    Some(index) => words[index] = value.into(),
                    None => words.push(value.into()),
                }
                words
            }
        }
    }

    /// Whether an error message identifies the value by its key, the option name, or one word of
    /// that name. One word is enough because Ganeti has messages like `Secondary IP address (x) has
    /// to be`.
    fn is_named_in(&self, template: &str, value: &str, message: &str) -> bool {
        // A positional argument is identified by the start of its value, and an option by its name.
        let value_start = || value.chars().take(40).collect();
        let identifier: String =
            self.arg.get_long().map_or_else(value_start, |long| format!("--{long}"));
        if message.contains(&identifier) {
            return true;
        }
        let message = message.to_lowercase();
        let names = format!("{} {}", self.arg.get_long().unwrap_or_default(), self.value_name());
        let names = names.to_lowercase();
        let key = template.strip_suffix("={}").and_then(|before| before.rsplit([':', ',']).next());
        let is_mentioned =
            |name: &str| name.len() > 2 && message.contains(name.trim_end_matches('s'));
        match key {
            // A key as short as `vg` could be part of any word, so it has to stand alone.
            Some(key) => is_mentioned(key) || message.split([' ', ':']).any(|word| word == key),
            None => names.split(|c: char| !c.is_alphanumeric()).any(is_mentioned),
        }
    }
}

/// Returns a value template for each key of a key-value option.
fn key_templates(option: &str) -> Vec<String> {
    let keys = |prefix: &str, names: &mut dyn Iterator<Item = &'static str>| -> Vec<String> {
        names.map(|name| format!("{prefix}{name}={{}}")).collect()
    };
    let texts = |texts: &[&str]| texts.iter().map(|&text| text.to_owned()).collect();
    let all_templates = DISK_PARAMETERS.iter().map(|(template, params)| {
        keys(&format!("{template}:"), &mut params.iter().map(|param| param.name))
    });
    match option {
        "backend-parameters" => {
            keys("", &mut BackendParams::SPECS.iter().map(|spec| spec.name).chain(["memory"]))
        }
        "hypervisor-parameters" => [
            keys("kvm:", &mut KvmParams::SPECS.iter().map(|spec| spec.name)),
            keys("fake:", &mut FakeParams::SPECS.iter().map(|spec| spec.name)),
        ]
        .concat(),
        "hypervisor" => texts(&["kvm:acpi={}"]),
        "nic-parameters" => texts(&["mode={}", "link={}", "vlan={}"]),
        "node-parameters" => keys("", &mut NodeParams::SPECS.iter().map(|param| param.name)),
        "disk-parameters" => all_templates.flatten().collect(),
        "hypervisor-state" => keys("kvm:", &mut HV_STATE_KEYS.into_iter()),
        "disk-state" => keys("plain/xenvg:", &mut DISK_STATE_KEYS.into_iter()),
        "disk" => texts(&["{}:size=1G", "0:size={}", "0:size=1G,mode={}", "0:size=1G,name={}"]),
        "net" => texts(&[
            "{}:link=br0",
            "0:mac={}",
            "0:ip={}",
            "0:ip6={}",
            "0:mode={}",
            "0:link={}",
            "0:vlan={}",
            "0:network={}",
            "0:antispoof={}",
            "0:firewall={}",
            "0:name={}",
        ]),
        "os-parameters" | "os-parameters-private" | "os-parameters-secret" => {
            texts(&["os-image={}"])
        }
        "enabled-data-collectors" | "data-collector-interval" => texts(&["lv={}", "{}=1"]),
        "option" => texts(&["ForwardAgent={}"]),
        "device" | "add-device" | "remove-device" => texts(&["node1={}"]),
        "virtual-functions-of" | "add-virtual-functions-of" => texts(&["node1={}"]),
        "ext-params" => texts(&["provider={}"]),
        "default-iallocator-params" => texts(&["key={}"]),
        "ipolicy-bounds-specs" => texts(&["min:cpu-count={}/max:cpu-count=1"]),
        "ipolicy-std-specs" => texts(&["cpu-count={}", "memory-size={}", "disk-size={}"]),
        specs if specs.starts_with("specs-") => texts(&["min={}", "max={}", "std={}"]),
        _ => panic!("--{option} takes a key-value list: add its keys here"),
    }
}

/// Returns every argument that takes a value. Arguments that commands share appear only once. The
/// placement tools are skipped because they have their own error messages.
fn value_slots(samples: &[Sample]) -> Vec<ValueSlot<'_>> {
    let gantry = build_command(Program::Gantry);
    let mut definitions = BTreeSet::new();
    let mut lists = BTreeSet::new();
    let mut slots = Vec::new();
    let is_tested = |sample: &&Sample| {
        sample.words[1] != "placement" && !FAILING_COMMANDS.contains(&sample.name().as_str())
    };
    for sample in samples.iter().filter(is_tested) {
        for arg in sample.command.get_arguments().chain(gantry.get_arguments()) {
            let definition = format!("{:?} {:?}", arg.get_long(), arg.get_help());
            if !arg.get_action().takes_values() || !definitions.insert(definition) {
                continue;
            }
            let mut slot = ValueSlot { sample, arg: arg.clone(), templates: Vec::new() };
            slot.templates.push(slot.default_template());
            if slot.is_list() && lists.insert(arg.get_long().map(str::to_owned)) {
                slot.templates.extend(key_templates(arg.get_long().expect("an option")));
            }
            slots.push(slot);
        }
    }
    slots
}

/// Runs the command with `value` and describes what is wrong with its response. Returns `None` if
/// the value is accepted, or rejected in the expected way.
async fn check_value(slot: &ValueSlot<'_>, template: &str, value: &str) -> Option<String> {
    let session = succeeding_session();
    let full_value = template.replace("{}", value);
    let output = run_in_dir(&session, slot.with_value(&full_value)).await;
    let command = slot.sample.name();
    // As in Ganeti, a search without matches prints nothing and exits with 1.
    if command == "gnt-cluster search-tags" && output.code.0 == 1 && output.stderr.is_empty() {
        return None;
    }
    let lacks_an_option = output.stderr.starts_with("error: the following required arguments");
    let is_accepted = ran_as_expected(slot.sample, &output) || lacks_an_option;
    let description = match error_message(&output) {
        _ if is_accepted && slot.accepts(&full_value) => return None,
        _ if is_accepted => "it is accepted".to_owned(),
        Err(problem) => problem,
        Ok(_) if !session.cluster.submitted().is_empty() => "a job was submitted".to_owned(),
        Ok(message) if slot.is_named_in(template, value, message) => return None,
        Ok(_) => "it is not named".to_owned(),
    };
    let truncate = |text: &str| text.chars().take(500).collect::<String>();
    let arg = slot.arg.get_id();
    let full_value = truncate(&full_value);
    let stderr = truncate(&output.stderr);
    Some(format!("{command} {arg} {full_value}: {description}\n{stderr}"))
}

async fn check_all_slots(values: impl Fn(&ValueSlot<'_>) -> Vec<&'static str>) {
    let samples = samples();
    let mut problems = Vec::new();
    for slot in value_slots(&samples) {
        for value in values(&slot) {
            for template in &slot.templates {
                problems.extend(check_value(&slot, template, value).await);
            }
        }
    }
    assert!(problems.is_empty(), "{}\n{} in all", problems.join("\n"), problems.len());
}

// covers: C200 C201 C202 C203 C204
#[tokio::test(start_paused = true)]
async fn the_error_names_the_argument_with_an_invalid_value() {
    check_all_slots(|slot| {
        let is_checked = !slot.accepts_any_text() && !slot.is_list();
        let id = slot.arg.get_id();
        assert!(!is_checked || !slot.accepts(NONSENSE), "{id} takes everything");
        // Names may be numeric, so an amount is recognized by accepting "7" but not "x".
        let is_amount = slot.accepts("7") && !slot.accepts("x");
        let accepted = INVALID_AMOUNTS.iter().find(|value| slot.accepts(value));
        assert!(!is_amount || accepted.is_none(), "{id} takes {accepted:?}");
        vec![NONSENSE]
    })
    .await;
}

/// The test above covers the values that clap rejects. The commands must handle all other values.
// covers: C200 C201 C202 C203 C204
#[tokio::test(start_paused = true)]
async fn commands_handle_extreme_values_that_clap_accepts() {
    let long: &'static str = "7".repeat(LONG_BYTES).leak();
    check_all_slots(|slot| {
        let values = ["", long, "-1", "0"];
        // Key-value lists have many keys, and their value parsers have separate tests.
        let n_values = if slot.is_list() { 2 } else { 4 };
        values.into_iter().take(n_values).filter(|value| slot.accepts(value)).collect()
    })
    .await;
}
