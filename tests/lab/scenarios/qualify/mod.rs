//! `gantry cluster qualify` passes on sound clusters, and fails on those with faults.

mod backends;
mod faults;
mod restraint;

use gantry_lab::{Output, Shell};

/// Emulated guests in an emulated machine need minutes to boot.
const QUALIFY: &str = "gantry cluster qualify --data-size 2M --timeout 15m";

/// Runs a qualification that must pass and include each of `checks`. Returns the report.
#[track_caller]
fn assert_qualifies(lab: &Shell, options: &str, checks: &[&str]) -> Output {
    lab.run(&format!("{QUALIFY} {options} >/tmp/report"));
    let report = lab.run("cat /tmp/report");
    for check in checks {
        report.assert_matches(&format!("^{check} .* passed"));
    }
    assert_nothing_is_left(lab);
    report
}

#[track_caller]
fn assert_nothing_is_left(lab: &Shell) {
    lab.run("gantry instance list; gantry image list; gantry firewall list")
        .assert_lacks("qualify");
}
