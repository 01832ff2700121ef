//! Tests of `gantry`'s own dialect: its names, its help, and that it sends the same requests.

use std::collections::BTreeSet;

use gantry_commands::{Program, build_command, build_gantry_command};
use gantry_model::opcodes::OpCode;

use crate::harness::{Session, check_snapshot, split_words};
use crate::samples::{all_commands, succeeding_session};

fn session() -> Session {
    succeeding_session().in_gantrys_dialect()
}

/// Runs a command that must succeed, and returns the opcodes that it has submitted.
async fn opcodes_of(line: &str) -> Vec<OpCode> {
    let session = session();
    let output = session.run(line).await;
    assert_eq!(output.code.0, 0, "{line}: {output:?}");
    session.cluster.opcodes().into_iter().map(|request| request.op).collect()
}

#[test]
fn clap_accepts_the_definition() {
    build_gantry_command().debug_assert();
}

#[test]
fn no_command_of_ganetis_dialect_is_lost() {
    let n_leaves = |root: &clap::Command| {
        all_commands(root).iter().filter(|(_, command)| !command.has_subcommands()).count()
    };
    // Such as `status`, `import`, `cluster balance`, `storage attach`, and `show` for seven nouns.
    assert_eq!(n_leaves(&build_gantry_command()), n_leaves(&build_command(Program::Gantry)) + 17);
}

#[test]
fn each_noun_has_the_same_verbs() {
    let gantry = build_gantry_command();
    let nouns = "instance group network firewall repository notification user project";
    for noun in nouns.split(' ').map(|noun| gantry.find_subcommand(noun).expect(noun)) {
        let verbs: BTreeSet<&str> = noun.get_subcommands().map(clap::Command::get_name).collect();
        for verb in ["create", "list", "show", "set", "delete"] {
            assert!(verbs.contains(verb), "{} {verb}", noun.get_name());
        }
    }
}

#[test]
fn every_short_help_begins_with_examples_that_parse_and_fits_forty_lines() {
    let mut gantry = build_gantry_command().term_width(80);
    gantry.build();
    let mut parser = gantry.clone();
    let mut failures = Vec::new();
    for (path, command) in all_commands(&gantry) {
        if command.has_subcommands() {
            continue;
        }
        let help = command.clone().term_width(80).render_help().to_string();
        if help.lines().count() > 40 || !help.starts_with("Examples:\n  gantry ") {
            failures.push(format!("{path:?} has {} lines:\n{help}", help.lines().count()));
        }
        for example in command.get_before_help().expect("examples").to_string().lines().skip(1) {
            let words = split_words(example.trim());
            assert!(words[1..].starts_with(&path), "{example}");
            if let Err(error) = parser.try_get_matches_from_mut(&words) {
                failures.push(format!("{example}: {error}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn the_short_help_of_every_noun_begins_with_examples_and_fits_forty_lines() {
    let gantry = build_gantry_command();
    for (path, _) in all_commands(&gantry).iter().filter(|(_, noun)| noun.has_subcommands()) {
        let line = [&["gantry".to_owned()], &path[..], &["-h".to_owned()]].concat().join(" ");
        let help = session().run(&line).await.stdout;
        assert!(help.starts_with("Examples:\n  gantry ") && help.lines().count() <= 40, "{help}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_help_that_a_newcomer_sees_first() {
    let lines = ["gantry --help", "gantry vm -h", "gantry instance create -h", "gantry stop -h"];
    session().check("dialect-help", &lines).await;
}

#[tokio::test(start_paused = true)]
async fn both_dialects_submit_the_same_opcodes() {
    for (own, ganeti) in [
        (
            "gantry instance create a --image /srv/a.img --cpus 2 --memory 4G --disk 20G \
             --disk 1G,name=data --firmware uefi --storage file --no-nics",
            "gnt-instance add --image /srv/a.img -B vcpus=2,memory=4G --disk 0:size=20G \
             --disk 1:size=1G,name=data -H kvm:firmware=uefi -t file --no-nics a",
        ),
        (
            "gantry instance set web1 --memory 2G --add-disk 5G --cpu-model host",
            "gnt-instance modify -B memory=2G --disk add:size=5G -H cpu_type=host web1",
        ),
        ("gantry vm rm web1 -y --purge", "gnt-instance remove -f --purge web1"),
        ("gantry --yes instances delete --purge web1", "gnt-instance remove -f --purge web1"),
        ("gantry stop web1 --force -y", "gnt-instance shutdown --timeout 0 web1"),
        ("gantry tag web1 prod", "gnt-instance add-tags web1 prod"),
        ("gantry restart web1", "gnt-instance reboot web1"),
        ("gantry instance startup web1", "gnt-instance startup web1"),
        ("gantry snapshot create web1 old", "gnt-instance snapshot web1 old"),
        ("gantry snapshot rollback web1 old --yes", "gnt-instance revert-snapshot -f web1 old"),
        ("gantry backup delete-export web1", "gnt-backup remove web1"),
        ("gantry backup remove --instance web1 -y", "gnt-backup forget --instance web1 -f"),
        ("gantry cluster destroy --yes", "gnt-cluster destroy --yes-do-it"),
    ] {
        let opcodes = opcodes_of(own).await;
        assert!(!opcodes.is_empty(), "{own}");
        assert_eq!(opcodes, opcodes_of(ganeti).await, "{own}");
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_destroyed_without_yes_or_a_terminal() {
    for line in [
        "gantry instance delete web1",
        "gantry instance delete web1 db1",
        "gantry instance set web1 --disk 0:remove",
        "gantry instance stop --all",
        "gantry instance shutdown -f web1",
        "gantry snapshot restore web1 old",
        "gantry backup delete --instance web1",
        "gantry backup export web1 -n node1 --remove-instance",
        "gantry cluster destroy",
    ] {
        let session = session();
        let output = session.run(line).await;
        assert!(output.code.0 == 1 && output.stderr.contains("--yes"), "{line}: {output:?}");
        assert!(!output.stderr.contains("--force"), "{line}: {output:?}");
        assert!(session.cluster.opcodes().is_empty(), "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_guess_leads_to_the_right_command() {
    let lines = [
        "gantry instnace list",
        "gantry instance strat web1",
        "gantry instance resize web1 20G",
        "gantry snapshot web1",
        "gantry nic add web1",
        "gantry backup restore web1 --name web3",
        "gantry instance create debian-13 web1",
        "gantry instance create web9",
        "gantry instance create web9 --image debain-13",
        "gantry instance create web9 --no-install --cpus 2 -B vcpus=4",
        "gantry instance set web1 memory=4G",
        "gantry instance set web1 --disk 30G",
        "gantry instance start web9",
        "gantry --state-dir /nowhere status",
    ];
    let mut text = String::new();
    for line in lines {
        text += &session().run(line).await.to_snapshot(line);
    }
    check_snapshot("dialect-mistakes", &text);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_dialect_is_refused() {
    let mut session = Session::new();
    session.env.values_mut().for_each(|dialect| *dialect = "proxmox".to_owned());
    let output = session.run("gantry instance list").await;
    assert_eq!(output.stderr, "error: GANTRY_DIALECT must be gantry or ganeti\n");
}

#[tokio::test(start_paused = true)]
async fn lines_that_would_do_more_than_they_seem_to_submit_nothing() {
    for line in [
        "gantry stop --node node1 --tags prod -y",
        "gantry rm web1 -y --reason --plan",
        "gantry rm web1 -y --reason --dry-run",
        "gnt-instance remove -f web1 --reason --plan",
        "gnt-instance remove -f web1 --reason --pla",
        "gantry help set web1 --notes",
        "gantry set web1 --add-disk 1G --disk remove -y",
        "gantry set web1 --add-network lan --net remove -y",
        "gantry filter edit 00000000-0000-0000-0000-000000000f11 --priority 5",
    ] {
        let session = session();
        let output = session.run(line).await;
        assert_eq!(output.code.0 == 0, line.contains("help"), "{line}: {output:?}");
        assert!(session.cluster.opcodes().is_empty(), "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_guess_is_understood_or_answered_with_the_right_command() {
    let guesses = include_str!("first_guesses.txt").lines();
    let mut n_understood = 0;
    for guess in guesses.filter(|line| line.starts_with("gantry ")) {
        // The help is only printed if all words before -h are valid.
        let output = session().run(&format!("{guess} -h")).await;
        if output.code.0 == 0 {
            n_understood += 1;
        } else {
            let first_hint = output.stderr.lines().find(|line| line.starts_with("hint: "));
            let names_command = |hint: &str| hint.contains("`gantry ") && !hint.contains(" -h`");
            assert!(first_hint.is_some_and(names_command), "{guess}: {output:?}");
        }
    }
    assert_eq!(n_understood, 36);
}
