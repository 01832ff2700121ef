//! Compares the pause of a guest in an adoption and a hand-back with that in Ganeti's migration.
//!
//! ```text
//! GANTRY_LAB_PROGRAM=$PWD/target/release/gantry cargo bench --package gantry-lab
//! ```
//!
//! A pause lasts from the source leaving the state `running` until the target enters it, as QEMU's
//! trace shows. `ROUNDS` and `MEMORY_MIB` change the run. It needs root and `systemd-container`.

use gantry_lab::{GanetiCluster, GanetiVersion, Shell, number_from_env};

/// Runs a command that moves the guest, and returns the pause in milliseconds.
fn measure_pause(master: &Shell, command: &str) -> f64 {
    master.run(command);
    let trace = master.run("cat /srv/shared/trace-* | sort -t @ -k 2");
    let time_of = |state: &str| -> f64 {
        let pattern = format!(r"@([\d.]+):runstate_set .*{state} \d+ \(running\)");
        trace.last_capture(&pattern).parse().expect("seconds")
    };
    (time_of("new_state") - time_of("current_run_state")) * 1000.0
}

fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn main() {
    let cluster = GanetiCluster::<2>::create(GanetiVersion::V3_1);
    let master = &cluster.nodes[0];
    master.run(&format!(
        "gnt-instance add -o writer -s 8M -n lab1 -B memory={} \
         -H 'kvm:kvm_extra=-msg timestamp=on -trace runstate_set -D /srv/shared/trace-%d' web1",
        number_from_env("MEMORY_MIB", 32)
    ));
    let mut migrations = Vec::new();
    let mut adoptions = Vec::new();
    let mut hand_backs = Vec::new();
    for _ in 0..number_from_env("ROUNDS", 9) {
        for node in ["lab2", "lab1"] {
            let migrate = format!("gnt-instance migrate -f -n {node} web1");
            migrations.push(measure_pause(master, &migrate));
        }
        adoptions.push(measure_pause(master, "gantry adopt start --force"));
        hand_backs.push(measure_pause(master, "gantry adopt hand-back --force"));
    }

    let baseline = median(&mut migrations);
    for (name, mut pauses) in
        [("Ganeti's migration", migrations), ("adoption", adoptions), ("hand-back", hand_backs)]
    {
        let pause = median(&mut pauses);
        println!("{name}: median {pause:.1} ms, {:.2}x; all: {pauses:.1?}", pause / baseline);
    }
}
