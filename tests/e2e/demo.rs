//! Tests of `gantry demo`, run as a user would run it.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;

use crate::rig::{GANTRY, Place, Program, eventually, path};

#[test]
fn the_demo_runs_to_its_end_as_an_ordinary_user() {
    let place = Place::new();
    let everybody = std::fs::Permissions::from_mode(0o777);
    std::fs::set_permissions(place.path(), everybody).expect("our directory");
    let mut words: Vec<OsString> = Vec::new();
    let mut program = OsString::from(GANTRY);
    if nix::unistd::geteuid().is_root() {
        // Other users may not have access to the build directory.
        let copy = place.join("gantry");
        std::fs::copy(GANTRY, &copy).expect("a copy of the program");
        program = copy.into();
        let user = ["/usr/bin/setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"];
        words.extend(user.map(OsString::from));
    }
    words.extend([program, "demo".into(), "--directory".into(), place.join("d").into()]);
    let shown = Program::start(&place, &words, &[], None).finish();
    let said = shown.success();
    assert!(said.contains("== Done"), "{shown}");
    assert_eq!(place.processes(), [], "it leaves processes behind");
}

#[test]
#[ignore = "needs curl"]
fn a_demo_that_is_kept_prints_a_login_and_a_way_to_end_it() {
    let place = Place::new();
    let run = |words: &[&str]| {
        let words: Vec<OsString> = words.iter().map(OsString::from).collect();
        Program::start(&place, &words, &[], None).finish().success().to_owned()
    };
    let output = run(&[GANTRY, "demo", "--keep", "--directory", path(&place.join("d"))]);
    let value =
        |label: &str| output.lines().find_map(|line| line.strip_prefix(label)).expect(label).trim();
    let login = format!("{}:{}", value("User:"), value("Password:"));
    let url = format!("{}/2/nodes", value("In a browser:"));

    let nodes = run(&["/usr/bin/curl", "--fail", "--noproxy", "*", "--user", &login, &url]);

    assert!(nodes.contains("node3.demo"), "{nodes}");

    // `rm` may meet a daemon that is still removing its own files.
    run(&["/bin/sh", "-c", &format!("{}; true", value("End it:"))]);
    eventually("nothing of it runs", || place.processes().is_empty().then_some(()));
}

#[test]
fn a_directory_that_others_can_change_or_have_filled_is_refused() {
    let place = Place::new();
    let directory = place.join("d");
    let words = [GANTRY, "demo", "--directory", path(&directory)].map(OsString::from);
    let assert_refused = |reason: &str| {
        let refused = Program::start(&place, &words, &[], None).finish();
        assert!(!refused.is_success() && refused.to_string().contains(reason), "{refused}");
    };
    std::fs::create_dir(&directory).expect("created");
    std::fs::set_permissions(&directory, PermissionsExt::from_mode(0o777)).expect("changed");
    assert_refused("can be changed by other users");
    std::fs::create_dir(directory.join("gateway")).expect("created");
    assert_refused("is not empty");
}
