//! The `gantry complete` command, which computes candidates for shell completion.
//!
//! It matches the typed words against the clap definitions; `values` adds the candidates that clap
//! cannot list. Object names come from the daemon. If no daemon answers quickly, they are silently
//! left out.

mod catalogs;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::{Arg, ArgAction, Command};
use gantry_client::{Client, View};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::vocabulary::field_aliases;
use gantry_framework::program::Program;
use gantry_model::ids::JobId;
use gantry_model::opcodes::JobStatus;
use gantry_model::query::Resource;
use serde::Deserialize;
use serde_json::{Value, json};

use self::catalogs::Catalog;
use crate::dialect::respell;

/// How long completion waits for object names. A local daemon needs a few milliseconds. A higher
/// value makes the shell seem to hang; a lower one loses names on a busy machine.
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);

/// A pseudo value name for arguments that only accept unfinished jobs.
const UNFINISHED_JOB_VALUE_NAME: &str = "UNFINISHED_JOB";

/// A pseudo value name for the value of `network=` in a list of keys.
const NETWORK_KEY_VALUE_NAME: &str = "KEY=NETWORK";

/// Print the possible completions of a command line
///
/// The scripts of `gantry completion` call this command. They pass the words of the command line up
/// to the cursor; the last word is to be completed. The command prints one candidate per line.
///
/// Example: gantry complete -- gnt-instance startup w
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Words of the command line, starting with the program
    #[arg(last = true, required = true, value_name = "WORD")]
    words: Vec<String>,
}

/// The possible completions at the cursor.
#[derive(Debug, Default, PartialEq, Eq)]
struct Completions {
    /// Candidates that are known without asking the daemon.
    words: Vec<String>,
    /// The value name of the objects to query, such as `INSTANCE`.
    objects: Option<String>,
    /// What to list instead of `objects`, if the query engine has no table for it.
    catalog: Option<Catalog>,
    /// The first value that was typed for each argument, by the argument's id.
    typed: BTreeMap<String, String>,
    /// The command's noun, such as `instance`.
    noun: String,
    /// The part of the current word that precedes the value, such as `--node=`.
    prefix: String,
}

pub(crate) async fn run(
    ctx: &mut Context<'_>,
    args: Args,
    command_of: fn(Program) -> Command,
) -> Result<(), CommandError> {
    let Some((program, words)) = args.words.split_first() else { return Ok(()) };
    let (previous, current) = match words.split_last() {
        // Bash passes `=` as a separate word, and the value begins after it.
        Some((current, previous)) if current == "=" => (previous, ""),
        Some((current, previous)) => (previous, current.as_str()),
        None => (words, ""),
    };
    let program = Program::from_path(program.as_ref());
    let previous = if program == Program::Gantry { respell(previous) } else { previous.to_vec() };
    let expected = find_completions(program, command_of(program), &previous, current);
    let mut candidates = expected.words;
    if let Some(catalog) = expected.catalog {
        let names = async {
            let client = ctx.client().await.ok()?;
            Some(catalog.query_names(&client, &expected.typed).await)
        };
        let names = tokio::time::timeout(catalog.timeout(), names).await;
        let names = names.ok().flatten().unwrap_or_default();
        let value = current.strip_prefix(&expected.prefix).unwrap_or(current);
        let listed = catalog.list_prefix(value);
        candidates.extend(names.iter().map(|name| format!("{listed}{name}")));
    } else if let Some(objects) = &expected.objects {
        let names = async {
            let client = ctx.client().await.ok()?;
            query_names(&client, program, objects, &expected.noun).await
        };
        // Ignore errors, which would only disturb the user's prompt.
        let names = tokio::time::timeout(QUERY_TIMEOUT, names).await;
        let names = names.ok().flatten().unwrap_or_default();
        let value = current.strip_prefix(&expected.prefix).unwrap_or(current);
        let listed = list_prefix(objects, value);
        candidates.extend(names.iter().map(|name| format!("{listed}{name}")));
    }
    let candidates = candidates.into_iter().map(|value| format!("{}{value}", expected.prefix));
    let candidates: Vec<String> = candidates.filter(|word| word.starts_with(current)).collect();
    if !ctx.json() {
        let text: String = candidates.iter().map(|word| format!("{word}\n")).collect();
        return ctx.print(&text);
    }
    ctx.set_document(json!(candidates));
    Ok(())
}

/// Returns the completed part of a list: `name,` in `name,st`. For fields, it includes the leading
/// `+` that extends the default fields.
fn list_prefix<'a>(objects: &str, value: &'a str) -> &'a str {
    let sign_len = usize::from(value.starts_with('+'));
    match objects {
        "FIELDS" => &value[..value.rfind(',').map_or(sign_len, |index| index + 1)],
        NETWORK_KEY_VALUE_NAME => &value[..value.rfind('=').map_or(0, |index| index + 1)],
        "NODE,..." | "NETWORK,..." | "TAG,..." => {
            &value[..value.rfind(',').map_or(0, |index| index + 1)]
        }
        "NODE[:NODE]" | "PRIMARY[:SECONDARY]" => {
            &value[..value.rfind(':').map_or(0, |index| index + 1)]
        }
        _ => "",
    }
}

/// Works out from the clap definitions what can follow the `previous` words.
fn find_completions(
    program: Program,
    definition: Command,
    previous: &[String],
    current: &str,
) -> Completions {
    let mut root = definition.disable_help_subcommand(true);
    root.build();
    let mut command = &root;
    let mut noun = program.name().trim_start_matches("gnt-").to_owned();
    let mut wants_value: Option<&Arg> = None;
    let mut n_positionals = 0;
    let mut only_positionals = false;
    let mut typed = BTreeMap::new();
    let mut remember = |arg: Option<&Arg>, value: &str| {
        if let Some(arg) = arg {
            typed.entry(arg.get_id().to_string()).or_insert_with(|| value.to_owned());
        }
    };
    for word in previous {
        if word == "=" {
            // Bash splits words at `=`.
            continue;
        }
        if wants_value.is_some() {
            remember(wants_value.take(), word);
            continue;
        }
        if only_positionals || word == "-" || !word.starts_with('-') {
            match command.find_subcommand(word).filter(|_| !only_positionals) {
                Some(subcommand) => {
                    if program == Program::Gantry && std::ptr::eq(command, &root) {
                        noun = word.clone();
                    }
                    command = subcommand;
                    n_positionals = 0;
                }
                None => {
                    remember(command.get_positionals().nth(n_positionals), word);
                    n_positionals += 1;
                }
            }
        } else if word == "--" {
            only_positionals = true;
        } else if let Some((name, value)) = word.split_once('=') {
            remember(find_option(command, name), value);
        } else {
            wants_value = find_option(command, word);
        }
    }
    let mut expected = Completions { typed, noun, ..Completions::default() };
    let verb = command.get_name();
    if let Some(arg) = wants_value {
        expected.add_values(arg, verb, current);
    } else if let Some((name, value)) =
        current.split_once('=').filter(|_| current.starts_with("--"))
    {
        if let Some(arg) = find_option(command, name) {
            expected.prefix = format!("{name}=");
            expected.add_values(arg, verb, value);
        }
    } else if current.starts_with('-') && !only_positionals {
        let options = command.get_arguments().filter(|arg| !arg.is_hide_set());
        expected.words =
            options.filter_map(Arg::get_long).map(|name| format!("--{name}")).collect();
    } else {
        let subcommands = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
        expected.words = subcommands.map(|subcommand| subcommand.get_name().to_owned()).collect();
        let positionals: Vec<&Arg> = command.get_positionals().collect();
        let is_repeatable =
            |arg: &&Arg| arg.get_num_args().is_some_and(|range| range.max_values() > 1);
        let next = positionals.get(n_positionals).copied();
        if let Some(arg) = next.or_else(|| positionals.last().copied().filter(is_repeatable)) {
            expected.add_values(arg, verb, current);
            let flags = previous.iter().filter(|word| find_option(command, word).is_none());
            let selected = flags.rev().find_map(|flag| values::positional_value_name(flag));
            let unfinished =
                matches!(verb, "cancel" | "change-priority").then_some(UNFINISHED_JOB_VALUE_NAME);
            expected.objects = selected.or(unfinished).map(str::to_owned).or(expected.objects);
        }
    }
    expected
}

/// Returns the option that `word` names, if that option takes a value.
fn find_option<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let takes_value = |arg: &&Arg| matches!(arg.get_action(), ArgAction::Set | ArgAction::Append);
    let mut options = command.get_arguments().filter(takes_value);
    match word.strip_prefix("--") {
        Some(name) => options.find(|arg| {
            let aliases = arg.get_all_aliases().unwrap_or_default();
            arg.get_long() == Some(name) || aliases.contains(&name)
        }),
        // In a group of short options, only the last can take its value from the next word.
        None => {
            let last = word.chars().last();
            options.find(|arg| arg.get_short().is_some() && arg.get_short() == last)
        }
    }
}

impl Completions {
    fn add_values(&mut self, arg: &Arg, verb: &str, typed: &str) {
        self.words.extend(values::list_candidates(verb, arg, typed));
        self.catalog = Catalog::for_argument(&self.noun, verb, arg, typed);
        let values = arg.get_possible_values();
        if !values.is_empty() {
            let shown = values.iter().filter(|value| !value.is_hide_set());
            self.words.extend(shown.map(|value| value.get_name().to_owned()));
            return;
        }
        let name = arg.get_value_names().and_then(|names| names.first());
        self.objects = name.map(ToString::to_string);
        if arg.get_long() == Some("net") && values::is_at_value_of("network", typed) {
            self.objects = Some(NETWORK_KEY_VALUE_NAME.to_owned());
        }
    }
}

#[derive(Deserialize)]
struct JobProgress {
    id: JobId,
    status: JobStatus,
}

impl View for JobProgress {
    const RESOURCE: Resource = Resource::Job;
}

/// Queries the names of the objects that `value_name` stands for. Returns `None` if it does not
/// stand for objects, or if the query fails.
async fn query_names(
    client: &Client,
    program: Program,
    value_name: &str,
    noun: &str,
) -> Option<Vec<String>> {
    let column = |resource, field: &'static str| async move {
        client.list_column::<Value>(resource, field, &[]).await.ok()
    };
    if value_name == "GUEST" {
        let guests = client.list_local_guests(false).await.ok()?.guests;
        return Some(guests.into_iter().map(|guest| guest.name.to_string()).collect());
    }
    let values = match value_name {
        "INSTANCE" | "INSTANCES" => column(Resource::Instance, "name").await?,
        "NODE" | "NODES" | "NODE,..." | "NODE[:NODE]" | "PRIMARY[:SECONDARY]" => {
            column(Resource::Node, "name").await?
        }
        "GROUP" => column(Resource::Group, "name").await?,
        "NETWORK" | "NETWORK,..." | NETWORK_KEY_VALUE_NAME => {
            column(Resource::Network, "name").await?
        }
        "FILTER" => column(Resource::Filter, "uuid").await?,
        "JOB" | "JOBS" => column(Resource::Job, "id").await?,
        UNFINISHED_JOB_VALUE_NAME => {
            let jobs: Vec<JobProgress> = client.list(&[]).await.ok()?;
            let unfinished = jobs.iter().filter(|job| !job.status.is_final());
            return Some(unfinished.map(|job| job.id.to_string()).collect());
        }
        "WORKFLOW" => {
            let workflows = client.list_workflows().await.ok()?;
            return Some(workflows.iter().map(|workflow| workflow.id.to_string()).collect());
        }
        "TAG" | "TAGS" | "TAG,..." => {
            let mut tags = column(Resource::Instance, "tags").await.unwrap_or_default();
            tags.extend(column(Resource::Node, "tags").await.unwrap_or_default());
            tags
        }
        "FIELD" | "FIELDS" => {
            let resource = Resource::ALL.into_iter().find(|resource| resource.as_str() == noun)?;
            let fields = client.query_fields(resource, &[]).await.ok()?.fields;
            let aliases = field_aliases(resource).iter().filter(|_| program == Program::Gantry);
            let aliases = aliases.map(|(alias, _)| (*alias).to_owned());
            return Some(aliases.chain(fields.into_iter().map(|field| field.name)).collect());
        }
        _ => return None,
    };
    let mut names = BTreeSet::new();
    for value in values {
        add_names(value, &mut names);
    }
    Some(names.into_iter().collect())
}

fn add_names(value: Value, names: &mut BTreeSet<String>) {
    match value {
        Value::String(name) => {
            names.insert(name);
        }
        Value::Number(number) => {
            names.insert(number.to_string());
        }
        Value::Array(values) => values.into_iter().for_each(|value| add_names(value, names)),
        Value::Null | Value::Bool(_) | Value::Object(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::build_documented_command;

    fn complete_line(line: &str) -> Completions {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let (program, words) = words.split_first().expect("a program");
        let (current, previous) = words.split_last().expect("a word, perhaps empty");
        let program = Program::from_path(program.as_ref());
        find_completions(program, build_documented_command(program), previous, current)
    }

    // covers: C217
    #[test]
    fn commands_come_first() {
        let words = complete_line("gantry ").words;
        assert!(words.contains(&"instance".to_owned()) && !words.contains(&"complete".to_owned()));
        assert!(complete_line("gnt-instance ").words.contains(&"startup".to_owned()));
        assert!(complete_line("gantry instance ").words.contains(&"start".to_owned()));
    }

    // covers: C217
    #[test]
    fn the_value_name_selects_the_kind_of_object() {
        for (line, objects, noun) in [
            ("gnt-instance startup ", "INSTANCE", "instance"),
            ("gnt-instance startup web1 ", "INSTANCE", "instance"),
            ("gantry instance start --submit ", "INSTANCE", "instance"),
            ("gnt-job watch ", "JOB", "job"),
            ("gantry node list -o ", "FIELDS", "node"),
            ("gantry node list --output=", "FIELDS", "node"),
            ("gantry debug actors --node ", "NODE", "debug"),
            ("gantry local start ", "GUEST", "local"),
        ] {
            let expected = complete_line(line);
            assert_eq!(expected.objects.as_deref(), Some(objects), "{line}");
            assert_eq!(expected.noun, noun, "{line}");
        }
    }

    #[test]
    fn arguments_that_name_something_existing_have_a_catalog() {
        for (line, catalog) in [
            ("gnt-instance add -o ", Some(Catalog::Systems)),
            ("gnt-instance reinstall --os-type=", Some(Catalog::Systems)),
            ("gnt-instance modify -o ", Some(Catalog::Systems)),
            ("gnt-os info ", Some(Catalog::Systems)),
            ("gantry os set ", Some(Catalog::Systems)),
            ("gantry image delete ", Some(Catalog::Images)),
            ("gantry instance create --image ", Some(Catalog::DiskImages)),
            ("gantry launch ", Some(Catalog::DiskImages)),
            ("gnt-instance add --cdrom ", Some(Catalog::Isos)),
            ("gantry instance set --project ", Some(Catalog::Projects)),
            ("gantry project add-member shop ", Some(Catalog::Users)),
            ("gantry token delete ", Some(Catalog::Tokens)),
            ("gantry notification test ", Some(Catalog::Receivers)),
            ("gantry firewall show ", Some(Catalog::RuleSets)),
            ("gantry snapshot restore web1 ", Some(Catalog::Snapshots)),
            ("gantry project create ", None),
            ("gantry user create ", None),
            ("gnt-instance revert-snapshot web1 ", Some(Catalog::Snapshots)),
            ("gnt-instance remove-snapshot web1 ", Some(Catalog::Snapshots)),
            ("gantry repository set ", Some(Catalog::Repositories)),
            ("gantry repository delete ", Some(Catalog::Repositories)),
            ("gnt-backup catalog -r ", Some(Catalog::Repositories)),
            ("gnt-backup restore --backup ", Some(Catalog::Backups)),
            ("gnt-instance snapshot web1 ", None),
            ("gantry image capture web1 ", None),
            ("gantry repository create ", None),
        ] {
            assert_eq!(complete_line(line).catalog, catalog, "{line}");
        }
    }

    #[test]
    fn earlier_values_are_remembered_in_every_form() {
        let typed =
            complete_line("gnt-backup restore-disks -r main --from=old web1 --backup ").typed;
        for (id, value) in [("repository", "main"), ("from", "old"), ("instance_name", "web1")] {
            assert_eq!(typed[id], value);
        }
    }

    #[test]
    fn hypervisor_parameters_are_completed_in_the_form_that_the_command_takes() {
        for (line, word) in [
            ("gnt-instance add -H ", "kvm:"),
            ("gnt-instance add -H kvm:", "kvm:boot_order="),
            ("gnt-instance add -H kvm:boot_order=", "kvm:boot_order=cdrom"),
            ("gnt-instance modify -H ", "boot_order="),
            ("gnt-instance startup -H boot_order=disk,acpi=", "boot_order=disk,acpi=false"),
        ] {
            assert!(complete_line(line).words.contains(&word.to_owned()), "{line}");
        }
    }

    #[test]
    fn lists_of_nodes_are_completed_after_their_last_separator() {
        assert_eq!(list_prefix("NODE[:NODE]", "node1:no"), "node1:");
        assert_eq!(list_prefix("NODE,...", "node1,no"), "node1,");
    }

    // covers: C217
    #[test]
    fn a_field_list_is_completed_after_its_last_comma() {
        for (value, before) in
            [("na", ""), ("name,st", "name,"), ("name,", "name,"), ("+na", "+"), ("+a,b", "+a,")]
        {
            assert_eq!(list_prefix("FIELDS", value), before, "{value}");
        }
        assert_eq!(list_prefix("INSTANCE", "web,1"), "");
    }

    // covers: C217
    #[test]
    fn options_their_values_and_positionals_are_told_apart() {
        assert!(complete_line("gnt-instance startup --").words.contains(&"--submit".to_owned()));
        assert_eq!(complete_line("gnt-instance startup --reason because --").objects, None);
        let after = complete_line("gnt-instance startup --reason because ");
        assert_eq!(after.objects.as_deref(), Some("INSTANCE"));
        assert!(
            complete_line("gnt-instance startup --priority ").words.contains(&"high".to_owned())
        );
        assert_eq!(complete_line("gnt-instance remove web1 ").objects, None, "it takes one name");
    }
}
