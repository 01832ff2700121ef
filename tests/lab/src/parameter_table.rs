//! Compares the observed effects of hypervisor parameters with `docs/parameters.md`.
//!
//! `GANTRY_BLESS=1` writes the rows there instead.

use std::collections::BTreeSet;
use std::fs::File;

use crate::shell::{Shell, repository};

const TABLE: &str = "docs/parameters.md";
const HEADER_END: &str = "---|\n";
const CELL_CHARS_MAX: usize = 130;

/// Observes the parameters of one hypervisor on the instance `web1`.
pub struct ParameterTable<'a> {
    /// A shell on the node of the instance.
    pub node: &'a Shell,
    /// The first column of the rows.
    pub hypervisor: &'a str,
    /// The shell functions that probes may call, from `tests/lab/probes`.
    pub functions: &'a str,
}

impl ParameterTable<'_> {
    /// Checks groups of rows, which blank lines separate. `#` begins a comment line.
    ///
    /// Each row is `NAME=VALUE : PROBE`. The stopped instance is started twice for each group:
    /// without its values, and with all of them. `with PARAMETERS` sets others for both starts.
    pub fn check_groups(&self, groups: &str) {
        for group in groups.split("\n\n") {
            self.check_group(group);
        }
    }

    fn check_group(&self, group: &str) {
        let mut settings = Vec::new();
        let mut rows = Vec::new();
        for line in group.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
            match line.strip_prefix("with ") {
                Some(parameters) => settings.extend(parameters.split(',')),
                None => rows.push(line.split_once(" : ").expect(line)),
            }
        }
        let (values, probes): (Vec<&str>, Vec<&str>) = rows.into_iter().unzip();
        let without = self.start_and_probe(&settings, &probes);
        let with = self.start_and_probe(&values, &probes);
        for (index, value) in values.iter().enumerate() {
            self.check_row(value, probes[index], &without[index], &with[index]);
        }

        let names: BTreeSet<&str> =
            settings.iter().chain(&values).map(|setting| split_setting(setting).0).collect();
        let defaults: Vec<String> = names.iter().map(|name| format!("{name}=default")).collect();
        self.modify(&defaults.join(","));
    }

    fn start_and_probe(&self, settings: &[&str], probes: &[&str]) -> Vec<String> {
        if !settings.is_empty() {
            self.modify(&settings.join(","));
        }
        self.node.run("gantry instance startup web1");
        let outputs = probes.iter().map(|probe| self.probe(probe)).collect();
        self.node.run("gantry instance shutdown --timeout 0 web1");
        outputs
    }

    fn modify(&self, settings: &str) {
        self.node.run(&format!("gantry instance modify -f --ignore-ipolicy -H '{settings}' web1"));
    }

    /// Returns the output of a probe. It may fail, because finding nothing is a result too.
    pub fn probe(&self, probe: &str) -> String {
        self.node.try_run(&format!("set +eu\n{}\n{probe}", self.functions)).text().to_owned()
    }

    /// Checks the row of a parameter that only the cluster has. It keeps the new value.
    pub fn check_cluster_row(&self, setting: &str, probe: &str) {
        let without = self.probe(probe);
        self.node.run(&format!("gantry cluster modify -H {}:{setting}", self.hypervisor));
        self.check_row(setting, probe, &without, &self.probe(probe));
    }

    /// Checks the row of a value that the cluster refuses.
    pub fn check_refused(&self, setting: &str) {
        let modify = format!("! gantry cluster modify -H {}:{setting} 2>&1", self.hypervisor);
        let reason = self.node.run(&modify).last_capture("^(parameter .*)");
        self.check_row(setting, "gnt-cluster modify", "accepted", &reason);
    }

    /// Checks one row, given what was seen without and with `setting`, which is `NAME=VALUE`.
    #[track_caller]
    pub fn check_row(&self, setting: &str, probe: &str, without: &str, with: &str) {
        assert_ne!(to_cell(without), to_cell(with), "{setting} has no effect on `{probe}`");
        let (name, value) = split_setting(setting);
        let key = format!("| {} | {name} |", self.hypervisor);
        let row = format!("{key} {} |", [value, probe, without, with].map(to_cell).join(" | "));

        // Other scenarios may be updating their rows.
        let path = repository().join(TABLE);
        let lock = File::open(&path).expect(TABLE);
        lock.lock().expect(TABLE);
        let page = std::fs::read_to_string(&path).expect(TABLE);
        if std::env::var_os("GANTRY_BLESS").is_some() {
            std::fs::write(&path, replace_row(&page, &key, &row)).expect(TABLE);
        } else {
            let documented = page.lines().find(|line| line.starts_with(&key));
            assert_eq!(Some(row.as_str()), documented, "GANTRY_BLESS=1 updates {TABLE}");
        }
    }
}

fn split_setting(setting: &str) -> (&str, &str) {
    setting.split_once('=').expect(setting)
}

fn to_cell(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    if words.is_empty() {
        return "nothing".to_owned();
    }
    let line = words.join(" ").replace('`', "").replace("/run/lab", "DIR").replace('|', r"\|");
    format!("`{line:.CELL_CHARS_MAX$}`")
}

fn replace_row(page: &str, key: &str, row: &str) -> String {
    let (header, body) = page.split_once(HEADER_END).expect("it ends with a table");
    let mut rows: Vec<&str> = body.lines().filter(|line| !line.starts_with(key)).collect();
    rows.push(row);
    rows.sort_unstable();
    format!("{header}{HEADER_END}{}\n", rows.join("\n"))
}
