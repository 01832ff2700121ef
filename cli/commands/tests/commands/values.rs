//! Every place for a value in a command line against wrong values. The places are found in the
//! definitions of the commands, and parameters in their tables, so that none can be forgotten.
//!
//! What is said of each kind of value is in `refused.out`. Here is what holds for all of them: the
//! command ends, with the right exit code and one sentence that names the option, the argument or
//! the key; and nothing is submitted.

use std::any::TypeId;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, ArgAction, Command};
use gantry_commands::{Program, command_of};
use gantry_model::config::{DISK_PARAMETERS, DISK_STATE_KEYS, HV_STATE_KEYS, NodeParams};
use gantry_model::params::{BackendParams, FakeParams, KvmParams, ParameterSet as _};

use crate::refusal::sentence;
use crate::samples::{FAILS, Sample, got_through, obliging, run_in_dir, samples};

/// No name, amount, address or word.
const NONSENSE: &str = "no such!";

/// What no amount is: negative, with a unit that does not exist, more than any number holds.
const NO_AMOUNTS: [&str; 3] = ["-1", "7q", "1000000000000000000000000000000"];

/// Longer than any name, path or number may be, and short enough to be read quickly.
const LONG_BYTES: usize = 5000;

/// A place for a value in a command line.
struct Place<'a> {
    sample: &'a Sample,
    arg: Arg,
    /// What it may consist of, each with `{}` where a wrong value stands.
    forms: Vec<String>,
}

impl Place<'_> {
    /// What help calls the value.
    fn value_name(&self) -> String {
        let names = self.arg.get_value_names().unwrap_or_default();
        names.first().map_or_else(|| self.arg.get_id().to_string(), ToString::to_string)
    }

    fn is_list(&self) -> bool {
        self.value_name().contains('=') || self.value_name() == "BOUNDS"
    }

    /// Whether the definition takes any text. What it means is seen by the command.
    fn takes_any_text(&self) -> bool {
        let kind = self.arg.get_value_parser().type_id();
        [TypeId::of::<String>(), TypeId::of::<OsString>(), TypeId::of::<PathBuf>()]
            .iter()
            .any(|text| kind == *text)
    }

    /// Whether the definition takes this value.
    fn takes(&self, value: &str) -> bool {
        let arg = Arg::new("value").value_parser(self.arg.get_value_parser().clone());
        let command = Command::new("one").no_binary_name(true).arg(arg.allow_hyphen_values(true));
        command.try_get_matches_from([value]).is_ok()
    }

    /// Where the value stands. Nothing can be made below the path, whatever it is.
    fn form(&self) -> String {
        let is_path = self.arg.get_value_parser().type_id() == TypeId::of::<PathBuf>();
        if is_path { "/proc/nowhere/{}".to_owned() } else { "{}".to_owned() }
    }

    /// The words of the example with this value.
    fn with(&self, value: &str) -> Vec<OsString> {
        match self.arg.get_long() {
            Some(long) => self.sample.with(&[&format!("--{long}"), value]),
            None if matches!(self.arg.get_action(), ArgAction::Append) => {
                self.sample.with(&[value])
            }
            None => {
                let root = command_of(Program::of_path(self.sample.words[0].as_ref()));
                let mut matches =
                    root.try_get_matches_from(&self.sample.words).expect("an example");
                while let Some((_, below)) = matches.remove_subcommand() {
                    matches = below;
                }
                let given =
                    matches.get_raw(self.arg.get_id().as_str()).and_then(|mut all| all.next());
                let at = self.sample.words.iter().rposition(|word| Some(word.as_ref()) == given);
                let mut words = self.sample.with(&[]);
                match at {
                    Some(at) => words[at] = value.into(),
                    None => words.push(value.into()),
                }
                words
            }
        }
    }

    /// Whether a sentence says which value is meant: by the key, the name of the option, or a word
    /// of it, because Ganeti has sentences such as `Secondary IP address (x) has to be …`.
    fn is_named_in(&self, form: &str, value: &str, sentence: &str) -> bool {
        // An argument is known by how it begins, and an option by its name.
        let begin = || value.chars().take(40).collect();
        let known: String = self.arg.get_long().map_or_else(begin, |long| format!("--{long}"));
        if sentence.contains(&known) {
            return true;
        }
        let sentence = sentence.to_lowercase();
        let names = format!("{} {}", self.arg.get_long().unwrap_or_default(), self.value_name());
        let names = names.to_lowercase();
        let key = form.strip_suffix("={}").and_then(|before| before.rsplit([':', ',']).next());
        let is_in = |name: &str| name.len() > 2 && sentence.contains(name.trim_end_matches('s'));
        match key {
            Some(key) => is_in(key),
            None => names.split(|c: char| !c.is_alphanumeric()).any(is_in),
        }
    }
}

/// The lists with each of their keys.
fn keys_of(option: &str) -> Vec<String> {
    let keys = |before: &str, names: &mut dyn Iterator<Item = &'static str>| -> Vec<String> {
        names.map(|name| format!("{before}{name}={{}}")).collect()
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
            "0:mode={}",
            "0:link={}",
            "0:vlan={}",
            "0:network={}",
            "0:name={}",
        ]),
        "os-parameters" | "os-parameters-private" | "os-parameters-secret" => {
            texts(&["os-image={}"])
        }
        "enabled-data-collectors" | "data-collector-interval" => texts(&["lv={}", "{}=1"]),
        "ext-params" => texts(&["provider={}"]),
        "default-iallocator-params" => texts(&["key={}"]),
        "ipolicy-bounds-specs" => texts(&["min:cpu-count={}/max:cpu-count=1"]),
        "ipolicy-std-specs" => texts(&["cpu-count={}", "memory-size={}", "disk-size={}"]),
        specs if specs.starts_with("specs-") => texts(&["min={}", "max={}", "std={}"]),
        _ => panic!("--{option} takes a list: its keys belong here"),
    }
}

/// Every place for a value; what several commands have in common only once. The placement tools
/// refuse in words of their own.
fn places(samples: &[Sample]) -> Vec<Place<'_>> {
    let gantry = command_of(Program::Gantry);
    let mut definitions = BTreeSet::new();
    let mut lists = BTreeSet::new();
    let mut places = Vec::new();
    let is_ours = |sample: &&Sample| {
        sample.words[1] != "placement" && !FAILS.contains(&sample.name().as_str())
    };
    for sample in samples.iter().filter(is_ours) {
        for arg in sample.command.get_arguments().chain(gantry.get_arguments()) {
            let definition = format!("{:?} {:?}", arg.get_long(), arg.get_help());
            if !arg.get_action().takes_values() || !definitions.insert(definition) {
                continue;
            }
            let mut place = Place { sample, arg: arg.clone(), forms: Vec::new() };
            place.forms.push(place.form());
            if place.is_list() && lists.insert(arg.get_long().map(str::to_owned)) {
                place.forms.extend(keys_of(arg.get_long().expect("an option")));
            }
            places.push(place);
        }
    }
    places
}

/// What is wrong with the answer to this value; nothing if it is taken, or refused as it should be.
async fn complaint(place: &Place<'_>, form: &str, value: &str) -> Option<String> {
    let session = obliging();
    let whole = form.replace("{}", value);
    let ran = run_in_dir(&session, place.with(&whole)).await;
    let command = place.sample.name();
    // As with Ganeti it says nothing where it finds nothing.
    if command == "gnt-cluster search-tags" && ran.code.0 == 1 && ran.stderr.is_empty() {
        return None;
    }
    let lacks_an_option = ran.stderr.starts_with("error: the following required arguments");
    let is_taken = got_through(place.sample, &ran) || lacks_an_option;
    let what = match sentence(&ran) {
        _ if is_taken && place.takes(&whole) => return None,
        _ if is_taken => "it is accepted".to_owned(),
        Err(why) => why,
        Ok(_) if !session.cluster.submitted().is_empty() => "a job was submitted".to_owned(),
        Ok(sentence) if place.is_named_in(form, value, sentence) => return None,
        Ok(_) => "it is not named".to_owned(),
    };
    let shown = |text: &str| text.chars().take(500).collect::<String>();
    let arg = place.arg.get_id();
    let whole = shown(&whole);
    let said = shown(&ran.stderr);
    Some(format!("{command} {arg} {whole}: {what}\n{said}"))
}

async fn every_place_with(values: impl Fn(&Place<'_>) -> Vec<&'static str>) {
    let samples = samples();
    let mut complaints = Vec::new();
    for place in places(&samples) {
        for value in values(&place) {
            for form in &place.forms {
                complaints.extend(complaint(&place, form, value).await);
            }
        }
    }
    assert!(complaints.is_empty(), "{}\n{} in all", complaints.join("\n"), complaints.len());
}

// covers: C200 C201 C202 C203 C204
#[tokio::test(start_paused = true)]
async fn nonsense_is_refused_with_a_name() {
    every_place_with(|place| {
        let is_checked = !place.takes_any_text() && !place.is_list();
        let id = place.arg.get_id();
        assert!(!is_checked || !place.takes(NONSENSE), "{id} takes everything");
        // A name could be a number, but a number cannot be any name.
        let is_amount = place.takes("7") && !place.takes("x");
        let taken = NO_AMOUNTS.iter().find(|value| place.takes(value));
        assert!(!is_amount || taken.is_none(), "{id} takes {taken:?}");
        vec![NONSENSE]
    })
    .await;
}

/// What the definition of an option refuses is refused in the words that the test above has seen;
/// the rest is for the commands.
// covers: C200 C201 C202 C203 C204
#[tokio::test(start_paused = true)]
async fn commands_cope_with_whatever_definitions_take() {
    let long: &'static str = "7".repeat(LONG_BYTES).leak();
    every_place_with(|place| {
        let values = ["", long, "-1", "0"];
        // Lists have many keys, and the parsers of their values have tests of their own.
        let n_values = if place.is_list() { 2 } else { 4 };
        values.into_iter().take(n_values).filter(|value| place.takes(value)).collect()
    })
    .await;
}
