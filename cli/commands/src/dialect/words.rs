//! Finds the command that the first words of a line mean, however they are spelled.

use std::ffi::OsString;

use super::leaves::Leaf;

/// Other words for a noun. Plurals are understood too.
const NOUN_SYNONYMS: &[(&str, &[&str])] = &[
    ("instance", &["vm", "guest", "container"]),
    ("node", &["host"]),
    ("snapshot", &["snap"]),
    ("network", &["net"]),
    ("repository", &["repo", "repositories"]),
    ("job", &["task", "operation"]),
    ("storage", &["pool"]),
    ("history", &["log", "event"]),
];

/// Other words for a verb. They only apply if the noun has no verb of that name.
const VERB_SYNONYMS: &[(&str, &[&str])] = &[
    ("create", &["add", "new"]),
    ("add", &["create", "import", "upload"]),
    ("list", &["ls"]),
    ("show", &["info", "get", "inspect", "describe", "status"]),
    ("set", &["modify", "edit", "update"]),
    ("delete", &["rm", "remove", "del", "destroy"]),
    ("start", &["startup", "boot", "resume"]),
    ("stop", &["shutdown"]),
    ("suspend", &["hibernate"]),
    ("restart", &["reboot"]),
    ("clone", &["copy", "cp"]),
    ("restore", &["revert", "rollback"]),
    ("maintain", &["maintenance", "drain"]),
    ("watch", &["log", "logs"]),
    ("add-tags", &["tag"]),
    ("remove-tags", &["untag"]),
    ("verify", &["check", "health"]),
    ("balance", &["rebalance"]),
];

/// Words that stand for a command under another noun.
const SHORTCUTS: &[(&str, &str)] = &[
    ("exec", "ssh"),
    ("shell", "ssh"),
    ("balance", "cluster balance"),
    ("rebalance", "cluster balance"),
    ("init", "cluster init"),
    ("verify", "cluster verify"),
    ("version", "--version"),
    ("tag add", "instance add-tags"),
    ("tag remove", "instance remove-tags"),
    ("instance tag add", "instance add-tags"),
    ("instance tag remove", "instance remove-tags"),
    ("backup show", "backup list"),
    ("cluster create", "cluster init"),
    ("cluster join", "join"),
    ("cluster list", "node list"),
    ("cluster status", "status"),
    ("instance backup", "backup create"),
    ("instance exec", "ssh"),
    ("instance launch", "launch"),
    ("instance shell", "ssh"),
    ("instance ssh", "ssh"),
    ("instance snapshot create", "snapshot create"),
    ("instance snapshot delete", "snapshot delete"),
    ("instance snapshot list", "snapshot list"),
    ("instance snapshot restore", "snapshot restore"),
    ("storage add", "storage attach"),
    ("storage create", "storage attach"),
    ("storage show", "storage list"),
    ("storage status", "storage list"),
];

/// Guesses whose arguments would not fit the command that does it, each with that command.
const ADVICE: &[(&[&str], &str)] = &[
    (&["balance", "rebalance"], "run `gantry cluster balance`"),
    (
        &["resize", "grow", "disk", "volume"],
        "`gantry instance set web1 --add-disk 50G` adds a disk, and \
         `gantry instance grow-disk web1 0 10G` makes the first one 10 GiB larger",
    ),
    (&["nic", "interface"], "run `gantry instance set INSTANCE --add-network NETWORK`"),
    (
        &["config", "device"],
        "run `gantry instance set INSTANCE`, with --memory, --add-disk or more",
    ),
    (&["protect"], "run `gantry instance set INSTANCE --protected yes`"),
    (&["template", "publish"], "run `gantry image capture INSTANCE NAME`"),
    (&["kill", "poweroff"], "run `gantry instance stop INSTANCE --force`"),
    (&["reset"], "run `gantry instance restart INSTANCE --type soft`"),
    (&["schedule"], "run `gantry repository set NAME --schedule @daily`"),
    (&["attach"], "run `gantry instance set INSTANCE`, with --add-network, --add-disk or --cdrom"),
    (&["undrain", "uncordon"], "run `gantry node maintain NODE --revert`"),
    (&["rollback"], "run `gantry snapshot restore INSTANCE SNAPSHOT`"),
];

/// Like [`ADVICE`], for the words that mean something else under each noun.
const ADVICE_BY_NOUN: &[(&str, &[&str], &str)] = &[
    ("node", &["reboot", "restart"], "run `gantry cluster maintain --reboot --nodes NODE`"),
    ("node", &["restore"], "run `gantry node maintain NODE --revert`"),
    ("cluster", &["evacuate", "drain"], "run `gantry node maintain NODE`"),
    ("cluster", &["restore"], "run `gantry node maintain NODE --revert`"),
    ("cluster", &["add"], "run `gantry node add NAME`"),
    ("instance", &["log", "logs", "history"], "run `gantry history INSTANCE`"),
];

/// The global options that take a value, and the others.
const GLOBALS_WITH_VALUE: [&str; 3] = ["--state-dir", "--endpoint", "--reason"];
const GLOBAL_FLAGS: [&str; 6] = ["--json", "--debug", "-d", "-dd", "--yes", "-y"];

/// A command line without the program's name.
pub(super) struct Line {
    /// The global options that stood before the verb.
    pub(super) options: Vec<OsString>,
    /// The noun, the verb and the arguments.
    pub(super) words: Vec<OsString>,
}

impl Line {
    /// Takes the global options out from between the first words, and spells the noun as `gantry`
    /// does. `help X` becomes `X --help`.
    pub(super) fn new(args: &[OsString]) -> Self {
        let mut line = Self { options: Vec::new(), words: Vec::new() };
        let mut args = args.iter().cloned();
        while line.words.len() < 2
            && let Some(arg) = args.next()
        {
            let text = arg.to_string_lossy().into_owned();
            let name = text.split_once('=').map_or(text.as_str(), |(name, _)| name);
            if GLOBALS_WITH_VALUE.contains(&name) || GLOBAL_FLAGS.contains(&name) {
                line.options.push(arg);
                if GLOBALS_WITH_VALUE.contains(&text.as_str()) {
                    line.options.extend(args.next());
                }
            } else {
                line.words.push(arg);
                if text.starts_with('-') {
                    break;
                }
            }
        }
        line.words.extend(args);
        if line.word(0) == Some("help") {
            line.words.remove(0);
            // An option that lacks its value would take --help for it, and the command would run.
            let is_option = |word: &OsString| word.as_encoded_bytes().starts_with(b"-");
            let first_option = line.words.iter().position(is_option);
            let at = first_option.filter(|at| *at > 0).unwrap_or(line.words.len());
            line.words.insert(at, "--help".into());
        }
        line.respell_noun();
        line
    }

    pub(super) fn word(&self, index: usize) -> Option<&str> {
        self.words.get(index)?.to_str()
    }

    fn respell_noun(&mut self) {
        if let Some(word) = self.word(0) {
            let spellings = [word, word.strip_suffix('s').unwrap_or(word)];
            let is_meant = |(noun, synonyms): &&(&str, &[&str])| {
                spellings.iter().any(|word| word == noun || synonyms.contains(word))
            };
            if let Some((noun, _)) = NOUN_SYNONYMS.iter().find(is_meant) {
                self.words[0] = (*noun).into();
            }
        }
        for (typed, meant) in SHORTCUTS {
            if (0..).zip(typed.split(' ')).all(|(index, word)| self.word(index) == Some(word)) {
                self.words.splice(..typed.split(' ').count(), meant.split(' ').map(OsString::from));
                return;
            }
        }
    }

    /// The noun among those of `leaves` that the first word means.
    pub(super) fn find_noun<'a>(&self, leaves: &[Leaf<'a>]) -> Option<&'a str> {
        let word = self.word(0)?;
        let find = |word: &str| leaves.iter().map(|leaf| leaf.path[0]).find(|noun| *noun == word);
        find(word).or_else(|| find(word.strip_suffix('s')?))
    }

    /// Returns the command, and how many words name it. A verb alone is one of `instance`.
    pub(super) fn find_leaf<'l, 'a>(
        &self,
        leaves: &'l [Leaf<'a>],
    ) -> Option<(&'l Leaf<'a>, usize)> {
        let Some(noun) = self.find_noun(leaves) else {
            return Some((find_verb(leaves, "instance", self.word(0)?)?, 1));
        };
        if let Some(leaf) = leaves.iter().find(|leaf| leaf.path == [noun]) {
            return Some((leaf, 1));
        }
        Some((find_verb(leaves, noun, self.word(1)?)?, 2))
    }
}

fn find_verb<'l, 'a>(leaves: &'l [Leaf<'a>], noun: &str, word: &str) -> Option<&'l Leaf<'a>> {
    let synonyms = VERB_SYNONYMS.iter().filter(|(_, synonyms)| synonyms.contains(&word));
    let mut verbs = std::iter::once(word).chain(synonyms.map(|(verb, _)| *verb));
    let by_own_name = verbs.find_map(|verb| leaves.iter().find(|leaf| leaf.path == [noun, verb]));
    by_own_name.or_else(|| leaves.iter().find(|leaf| leaf.ganeti_path == [noun, word]))
}

/// Says which command does what a word that names none probably asks for.
pub(super) fn find_advice(noun: Option<&str>, word: &str) -> Option<&'static str> {
    let for_noun = ADVICE_BY_NOUN.iter().filter(|(other, ..)| Some(*other) == noun);
    let mut all =
        for_noun.map(|(_, words, advice)| (*words, *advice)).chain(ADVICE.iter().copied());
    all.find(|(words, _)| words.contains(&word)).map(|(_, advice)| advice)
}

/// Says what to use instead of an option that other programs have.
pub(super) fn find_option_advice(path: &[&str], option: &str) -> Option<&'static str> {
    match (path, option) {
        (["backup", "restore"], "--name" | "--as" | "--to" | "--target") => {
            Some("the new name comes first: `gantry backup restore NEWNAME --from INSTANCE`")
        }
        (["instance", "restart"], "--force" | "-f") => Some("--type soft resets it at once"),
        (["instance", "set"], "--network") => Some("--add-network NETWORK adds an interface"),
        (["instance", "set"], "--name") => Some("run `gantry instance rename INSTANCE NEWNAME`"),
        (["instance", "set"], "--tag") => Some("run `gantry instance add-tags INSTANCE TAG`"),
        (["network", "add"], "--subnet") => Some("here, the subnet is --network SUBNET"),
        (_, "--force" | "-f") => Some("--yes skips the question"),
        _ => None,
    }
}
