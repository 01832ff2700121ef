//! The chapters of the demo, in the order in which the user sees them.

use std::time::Duration;

use gantry_daemon::DaemonError;

use super::cluster::DemoCluster;
use super::console::{Console, Counter};
use super::guests::{self, GuestKind};
use super::{DemoOptions, Printer, print_heading};

/// How many numbers the guest counts between two events. Each takes up to a second.
const N_COUNTS: usize = 2;

/// The longest command line that is printed without a break.
const COLUMNS_MAX: usize = 96;

/// How long the installer may take to reach its pause, and the nodes to elect a master.
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

const INSTANCE_LIST: [&str; 4] = ["instance", "list", "-o", "name,node,status"];

pub(super) async fn tell(
    cluster: &mut DemoCluster,
    options: &DemoOptions,
    print: Printer<'_>,
) -> Result<(), DaemonError> {
    print("This demo starts a cluster, moves a running guest to another node, and kills the");
    print("master in the middle of a job. It runs Gantry's ordinary commands and shortens their");
    print(&format!("output. DEMO stands for {}.", cluster.directory().display()));

    let kind = guests::choose_kind(cluster.directory(), options.offline, print).await?;
    start_cluster(cluster, kind, print).await?;
    let mut counter = start_guest(cluster, kind, print).await?;
    migrate_guest(cluster, counter.as_mut(), print).await?;
    kill_master(cluster, counter.as_mut(), print).await?;

    print_heading("What to try next", print);
    print("Start a Debian guest of your own, and log in:");
    print("  gantry launch debian-13 web1");
    print("  gantry ssh web1");
    print("As root, that also connects guests to a private network, which this demo leaves out.");
    print(&format!("Here, gantry is {}.", cluster.program().display()));
    if !options.keep {
        print("To explore this cluster and its web interface, run the demo with --keep.");
    }
    Ok(())
}

async fn start_cluster(
    cluster: &mut DemoCluster,
    kind: GuestKind,
    print: Printer<'_>,
) -> Result<(), DaemonError> {
    print_heading("A cluster of three nodes", print);
    print("Each node is a daemon on 127.0.0.1. Dots replace directories, ports and defaults.");
    let settings = [
        ["--enabled-disk-templates", "sharedfile,file,diskless,fake,fake-mirrored"],
        // The machine's own network is never touched.
        ["-N", "mode=user"],
        ["-B", "memory=256"],
        ["-H", "kvm:user_shutdown=true,kernel_args=quiet"],
    ];
    cluster.init_and_join(kind.hypervisor(), settings.as_flattened(), print).await?;
    guests::write_os_definition(cluster)?;
    show(cluster, &["node", "list", "-o", "name,role"], print).await
}

/// Starts `web1` on node2, and lets it count if it has a console.
async fn start_guest(
    cluster: &mut DemoCluster,
    kind: GuestKind,
    print: Printer<'_>,
) -> Result<Option<Counter>, DaemonError> {
    print_heading("A guest starts on node2", print);
    let boot_files = guests::boot_parameters(cluster.directory());
    let mut add = vec!["instance", "create", "--node", "node2", "-o", "demo"];
    if kind == GuestKind::Linux {
        add.extend(["--storage", "diskless", "-H", &boot_files]);
    } else {
        add.extend(["--disk", "4M"]);
    }
    add.push("web1");
    cluster.expect_guests();
    let log = run(cluster, &add, print).await?;
    print_excerpt(&log, "starting instance", print);
    if log.contains("emulated by") {
        print("KVM is not usable here, so QEMU emulates the processor, which is slower.");
    }
    if kind == GuestKind::Fake {
        show(cluster, &INSTANCE_LIST, print).await?;
        return Ok(None);
    }

    print("$ gantry instance console web1");
    let mut console = Console::open(cluster, 2, "web1").await?;
    if kind == GuestKind::Linux {
        console.run_in_shell("uname -snr", print).await?;
        console.start_in_shell("i=0; while sleep 0.5; do echo TICK $((i+=1)); done", print).await?;
    } else {
        console.show_boot_message(print).await?;
    }
    let mut counter = Counter::new(console);
    for number in counter.wait_for_more(N_COUNTS).await? {
        print(&format!("  TICK {number}"));
    }
    Ok(Some(counter))
}

async fn migrate_guest(
    cluster: &DemoCluster,
    counter: Option<&mut Counter>,
    print: Printer<'_>,
) -> Result<(), DaemonError> {
    print_heading("The guest moves to node3 while it runs", print);
    let log = run(cluster, &["instance", "migrate", "web1", "node3"], print).await?;
    print_excerpt(&log, "memory transfer ", print);
    show(cluster, &INSTANCE_LIST, print).await?;
    let Some(counter) = counter else { return Ok(()) };
    let before = counter.follow_to(Console::open(cluster, 3, "web1").await?).await?;
    let after = counter.wait_for_more(N_COUNTS).await?;
    let end = format_ticks(before.iter().skip(before.len().saturating_sub(N_COUNTS)));
    let beginning = format_ticks(after.iter().take(N_COUNTS));
    print(&format!("Its console on node2 ends with:   {end}"));
    print(&format!("Its console on node3 begins with: {beginning}"));
    print("No number is missing, and the guest has not restarted.");
    Ok(())
}

async fn kill_master(
    cluster: &mut DemoCluster,
    counter: Option<&mut Counter>,
    print: Printer<'_>,
) -> Result<(), DaemonError> {
    print_heading("The master dies in the middle of a job", print);
    print("The job installs a second guest. Its installer pauses halfway, until the demo lets it");
    print("continue.");
    guests::pause_installer(cluster)?;
    let add =
        ["instance", "create", "--submit", "--node", "node2", "-o", "demo", "--disk", "4M", "db1"];
    let submitted = run(cluster, &add, print).await?;
    let job = submitted.lines().find_map(|line| line.strip_prefix("JobID: "));
    let job = job.ok_or_else(|| DaemonError::Input(format!("no job number in {submitted:?}")))?;
    print(&format!("  JobID: {job}"));
    let has_paused = |log: &str| log.contains(guests::INSTALLER_PAUSES);
    cluster.poll(&["job", "show", job], EVENT_TIMEOUT, has_paused).await?;
    print(&format!("The job's log has reached \"{}\".", guests::INSTALLER_PAUSES));
    let get_master = ["cluster", "getmaster"];
    show(cluster, &get_master, print).await?;
    cluster.kill_daemon(1, print).await?;

    print("The other two nodes elect a new master, which takes over the job.");
    cluster.poll(&get_master, EVENT_TIMEOUT, |master| !master.contains("node1")).await?;
    show(cluster, &get_master, print).await?;
    show(cluster, &["job", "list", job], print).await?;
    print("Now the installer may continue.");
    guests::resume_installer(cluster)?;
    let log = run(cluster, &["job", "watch", job], print).await?;
    print_excerpt(&log, "create: ", print);
    show(cluster, &["job", "list", job], print).await?;
    if log.matches(guests::INSTALLER_PAUSES).count() != 1 {
        return Err(DaemonError::Input(format!("the installer did not run exactly once:\n{log}")));
    }
    print("The job has finished under the new master, and its installer ran only once.");

    print_heading("The old master rejoins the cluster", print);
    cluster.start_daemon(1, print).await?;
    cluster.wait_for_nodes().await?;
    show(cluster, &["node", "list", "-o", "name,role"], print).await?;
    show(cluster, &INSTANCE_LIST, print).await?;
    if let Some(counter) = counter
        && let Some(number) = counter.wait_for_more(1).await?.last()
    {
        print(&format!("All this time, web1 has kept counting. It is at TICK {number}."));
    }
    Ok(())
}

/// Prints a command, runs it and returns its output.
async fn run(
    cluster: &DemoCluster,
    command: &[&str],
    print: Printer<'_>,
) -> Result<String, DaemonError> {
    let directory = cluster.directory().display().to_string();
    let mut line = "$ gantry".to_owned();
    // An option stays on the line of its value.
    for words in command.chunk_by(|_, next| !next.starts_with('-')) {
        let words = words.join(" ").replace(&directory, "DEMO");
        if line.len() + words.len() >= COLUMNS_MAX {
            print(&format!("{line} \\"));
            line = "   ".to_owned();
        }
        line = format!("{line} {words}");
    }
    print(&line);
    cluster.run(command).await
}

/// Prints a command and all its output.
async fn show(
    cluster: &DemoCluster,
    command: &[&str],
    print: Printer<'_>,
) -> Result<(), DaemonError> {
    for line in run(cluster, command, print).await?.lines() {
        print(&format!("  {line}"));
    }
    Ok(())
}

/// Prints the lines of a job's log that contain `subject`, from there on. A warning is never
/// hidden.
fn print_excerpt(log: &str, subject: &str, print: Printer<'_>) {
    for line in log.lines() {
        if let Some(start) = line.find("warning").or_else(|| line.find(subject)) {
            print(&format!("  {}", &line[start..]));
        }
    }
}

fn format_ticks<'a>(numbers: impl Iterator<Item = &'a u64>) -> String {
    let ticks: Vec<String> = numbers.map(|number| format!("TICK {number}")).collect();
    ticks.join(", ")
}
