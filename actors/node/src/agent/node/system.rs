//! Describes the node's processor and software, for reports that are meant to be published.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gantry_host::Command;
use gantry_model::errors::Fault;
use gantry_model::messages::{QuerySystem, SystemInfo};
use gantry_model::params::HypervisorKind;
use gantry_runtime::{Context, Handler, Reply};

use super::NodeActor;
use crate::env::NodeEnv;

/// How long a program may take to print its version. One that takes longer is left out.
const VERSION_TIMEOUT: Duration = Duration::from_secs(20);

/// The programs that backends use, each with its name in the answer and its option.
const PROGRAMS: [(&str, &str, &str); 7] = [
    ("ceph", "/usr/bin/rbd", "--version"),
    ("drbd-utils", "/usr/sbin/drbdadm", "--version"),
    ("gluster", "/usr/sbin/glusterfs", "--version"),
    ("lvm", "/usr/sbin/lvm", "version"),
    ("nftables", "/usr/sbin/nft", "--version"),
    ("openvswitch", "/usr/bin/ovs-vsctl", "--version"),
    ("zfs", "/usr/sbin/zfs", "version"),
];

/// The files in which the kernel and its modules state their versions.
const KERNEL_FILES: [(&str, &str); 2] =
    [("linux", "/proc/sys/kernel/osrelease"), ("drbd", "/sys/module/drbd/version")];

impl Handler<QuerySystem> for NodeActor {
    fn handle(
        &mut self,
        _: QuerySystem,
        reply: Reply<Result<SystemInfo, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let env = Arc::clone(&self.env);
        ctx.spawn_then(async move { describe(&env).await }, |_, info, _| reply.send(Ok(info)));
    }
}

async fn describe(env: &NodeEnv) -> SystemInfo {
    let read = |path: &str| env.programs.read_kernel_file(Path::new(path)).unwrap_or_default();
    let mut texts = vec![("gantry", env!("CARGO_PKG_VERSION").to_owned())];
    texts.extend(KERNEL_FILES.map(|(name, path)| (name, read(path))));
    let programs = PROGRAMS.map(|(name, program, option)| async move {
        let command = Command::new(program).arg(option).timeout(VERSION_TIMEOUT);
        (name, env.programs.run(command).await.map(|output| output.text()).unwrap_or_default())
    });
    texts.extend(futures_util::future::join_all(programs).await);

    let mut emulates_guests = false;
    for handle in env.hypervisor_actors.all() {
        let name = match handle.kind() {
            HypervisorKind::Kvm => "qemu",
            HypervisorKind::XenPvm | HypervisorKind::XenHvm => "xen",
            HypervisorKind::Lxc => "lxc",
            HypervisorKind::Chroot | HypervisorKind::Fake | HypervisorKind::External => continue,
        };
        // The version of an unusable hypervisor is an error message.
        if let Ok(facts) = handle.guard(VERSION_TIMEOUT, handle.hypervisor.node_facts()).await
            && facts.usable
        {
            emulates_guests |= facts.accelerator == "tcg";
            texts.push((name, facts.version));
        }
    }
    let version = |(name, text): (&str, String)| Some((name.to_owned(), find_version(&text)?));
    SystemInfo {
        distribution: parse_distribution(&read("/etc/os-release")),
        processor: parse_processor(&read("/proc/cpuinfo")),
        emulates_guests,
        versions: texts.into_iter().filter_map(version).collect(),
    }
}

/// Returns the first number with a dot. The rest is dropped, because a site's own build may have
/// the site's name there.
fn find_version(text: &str) -> Option<String> {
    let numbers = text.split(|c: char| !c.is_ascii_digit() && c != '.');
    numbers
        .map(|number| number.trim_matches('.'))
        .find(|number| number.contains('.'))
        .map(Into::into)
}

fn parse_distribution(os_release: &str) -> String {
    let value = |key: &str| {
        let line = os_release.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        line.unwrap_or_default().trim_matches('"')
    };
    format!("{} {}", value("ID"), value("VERSION_ID")).trim().to_owned()
}

fn parse_processor(cpuinfo: &str) -> String {
    let value = |key: &str| {
        let mut pairs = cpuinfo.lines().filter_map(|line| line.split_once(':'));
        pairs.find(|(name, _)| name.trim() == key).map(|(_, value)| value.trim())
    };
    let name = value("model name").unwrap_or_default();
    match value("cpu family").zip(value("model")) {
        Some((family, model)) => format!("{name} (family {family}, model {model})"),
        None => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_only_its_number() {
        for (text, version) in [
            ("6.12.48-acme-corp\n", "6.12.48"),
            ("  LVM version:     2.03.16(2) (2022-05-18)", "2.03.16"),
            ("nftables v1.0.6 (Lester Gooch #5)", "1.0.6"),
            ("ovs-vsctl (Open vSwitch) 3.1.0", "3.1.0"),
            ("DRBDADM_API_VERSION=2\nDRBDADM_VERSION=9.22.0\n", "9.22.0"),
        ] {
            assert_eq!(find_version(text).as_deref(), Some(version));
        }
        assert_eq!(find_version("not found."), None);
    }

    #[test]
    fn processors_with_one_name_differ_by_their_model() {
        let cpuinfo = "cpu family\t: 6\nmodel\t\t: 143\nmodel name\t: Intel Xeon\n";
        assert_eq!(parse_processor(cpuinfo), "Intel Xeon (family 6, model 143)");
    }

    #[test]
    fn the_distribution_is_its_id_and_release() {
        let text = "PRETTY_NAME=\"Acme's Debian\"\nID_LIKE=x\nVERSION_ID=\"13\"\nID=debian\n";
        assert_eq!(parse_distribution(text), "debian 13");
    }
}
