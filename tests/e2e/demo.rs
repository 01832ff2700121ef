//! Tests of `gantry demo`, run as a user would run it.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;

use crate::fixture::{GANTRY, Program, TestDir, eventually, path_str};

#[test]
fn the_demo_runs_to_its_end_as_an_ordinary_user() {
    let test_dir = TestDir::new();
    let everybody = std::fs::Permissions::from_mode(0o777);
    std::fs::set_permissions(test_dir.path(), everybody).expect("our directory");
    let mut args: Vec<OsString> = Vec::new();
    let mut program = OsString::from(GANTRY);
    if nix::unistd::geteuid().is_root() {
        // Other users may not have access to the build directory.
        let copy = test_dir.join("gantry");
        std::fs::copy(GANTRY, &copy).expect("a copy of the program");
        program = copy.into();
        let user = ["/usr/bin/setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"];
        args.extend(user.map(OsString::from));
    }
    args.extend([program, "demo".into(), "--offline".into()]);
    args.extend(["--directory".into(), test_dir.join("d").into()]);
    let output = Program::start(&test_dir, &args, &[], None).wait();
    let stdout = output.success();
    assert!(stdout.lines().last().is_some_and(|line| line.starts_with("== Done")), "{output}");
    for status in ["running", "success"] {
        let is_row = |line: &str| line.contains(status) && line.ends_with("Create instance db1");
        assert!(stdout.lines().any(is_row), "{output}");
    }
    for word in ["warning", "error", "xen-br0"] {
        assert!(!stdout.to_lowercase().contains(word), "{output}");
    }
    assert_eq!(test_dir.find_processes(), [], "the demo leaves processes behind");
}

#[test]
fn a_demo_that_is_interrupted_during_a_job_leaves_nothing_behind() {
    let test_dir = TestDir::new();
    let temporary = test_dir.join("t");
    std::fs::create_dir(&temporary).expect("created");
    let args = [GANTRY, "demo", "--offline"].map(OsString::from);
    let env = [("TMPDIR", path_str(&temporary).to_owned())];
    let mut demo = Program::start(&test_dir, &args, &env, None);
    eventually("the demo migrates its guest", || {
        if let Some(output) = demo.try_wait() {
            panic!("the demo ended: {output}");
        }
        demo.stdout().contains("instance migrate").then_some(())
    });

    let output = demo.terminate();

    assert!(output.failure(1).contains("interrupted"), "{output}");
    assert_eq!(test_dir.find_processes(), [], "the demo leaves processes behind");
    assert_eq!(temporary.read_dir().expect("our directory").count(), 0, "it leaves files behind");
}

#[test]
#[ignore = "needs curl"]
fn demo_with_keep_prints_a_login_and_a_command_to_stop_it() {
    let test_dir = TestDir::new();
    let run = |args: &[&str]| {
        let args: Vec<OsString> = args.iter().map(OsString::from).collect();
        Program::start(&test_dir, &args, &[], None).wait().success().to_owned()
    };
    let directory = test_dir.join("d");
    let output = run(&[GANTRY, "demo", "--offline", "--keep", "--directory", path_str(&directory)]);
    let value =
        |label: &str| output.lines().find_map(|line| line.strip_prefix(label)).expect(label).trim();
    let login = format!("{}:{}", value("User:"), value("Password:"));
    let url = format!("{}/2/nodes", value("In a browser:"));

    let nodes = run(&["/usr/bin/curl", "--fail", "--noproxy", "*", "--user", &login, &url]);

    assert!(nodes.contains("node3.demo"), "{nodes}");

    // `rm` may meet a daemon that is still removing its own files.
    run(&["/bin/sh", "-c", &format!("{}; true", value("End it:"))]);
    eventually("all processes of the demo have exited", || {
        test_dir.find_processes().is_empty().then_some(())
    });
}

#[test]
fn a_directory_that_is_writable_by_others_or_not_empty_is_refused() {
    let test_dir = TestDir::new();
    let directory = test_dir.join("d");
    let args = [GANTRY, "demo", "--directory", path_str(&directory)].map(OsString::from);
    let assert_refused = |reason: &str| {
        let refused = Program::start(&test_dir, &args, &[], None).wait();
        assert!(!refused.is_success() && refused.to_string().contains(reason), "{refused}");
    };
    std::fs::create_dir(&directory).expect("created");
    std::fs::set_permissions(&directory, PermissionsExt::from_mode(0o777)).expect("changed");
    assert_refused("can be changed by other users");
    std::fs::create_dir(directory.join("gateway")).expect("created");
    assert_refused("is not empty");
}
