//! A test guest: its instance, and the requests that `image/init.sh` answers on its console.

use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use gantry_framework::output::escape::escape_controls;
use gantry_model::config::DiskTemplate;
use gantry_model::config::images::IMAGE_OS;
use gantry_model::ids::InstanceUuid;
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{DiskRequest, InstanceCreate, NicRequest};
use gantry_model::params::HypervisorKind;
use gantry_model::units::MiB;
use tokio::time::{Instant, sleep};

use crate::image::{ImageKind, Layout};
use crate::outcome::{Failure, Problem};
use crate::plan::Placement;
use crate::session::Session;

/// The memory of a guest, without its copy of the data. Debian's general kernel needs 128 MiB.
const BASE_MEMORY: MiB = MiB(192);

/// How long a guest that may still be booting gets for an answer before it is asked again.
const GREETING_INTERVAL: Duration = Duration::from_secs(2);

/// How many lines of its console the error about a silent guest quotes.
const CONSOLE_LINES: usize = 4;

/// How much of the console's output is kept while an answer is awaited.
const CONSOLE_BYTES_MAX: usize = 1 << 20;

/// The parameters that the test guest needs, whatever the cluster's defaults are. Without the
/// node's cache, what it reads comes from the storage.
fn required_parameters(hypervisor: HypervisorKind) -> &'static [(&'static str, &'static str)] {
    match hypervisor {
        HypervisorKind::Kvm => &[
            ("boot_order", "disk"),
            ("disk_cache", "none"),
            ("disk_type", "paravirtual"),
            ("firmware", "bios"),
            ("initrd_path", ""),
            ("kernel_path", ""),
            ("nic_type", "paravirtual"),
            ("serial_console", "true"),
            ("tpm", "false"),
            ("use_guest_agent", "false"),
        ],
        HypervisorKind::XenHvm => {
            &[("boot_order", "c"), ("disk_type", "paravirtual"), ("nic_type", "paravirtual")]
        }
        HypervisorKind::XenPvm => &[("kernel_args", "ro console=hvc0"), ("root_path", "/dev/xvda")],
        _ => &[],
    }
}

/// What a guest's disk must contain at some moment.
#[derive(Clone, Debug)]
pub(crate) struct Expected {
    /// Of the random data.
    pub(crate) checksum: String,
    /// The latest block of the ring is one of these.
    pub(crate) blocks: RangeInclusive<u64>,
}

pub(crate) struct Guest<'a> {
    session: &'a Session<'a>,
    pub(crate) name: InstanceName,
    pub(crate) placement: Placement,
    pub(crate) layout: Layout,
    number: u32,
    uuid: InstanceUuid,
    n_requests: u32,
    /// Changes with every boot.
    boot_id: u32,
    checksum: String,
}

impl<'a> Guest<'a> {
    /// Creates the instance, and waits until the guest answers. Only an instance that
    /// `is_protected` is restarted elsewhere if its node dies.
    pub(crate) async fn create(
        session: &'a Session<'a>,
        number: u32,
        placement: Placement,
        nic: Option<NicRequest>,
        is_protected: bool,
    ) -> Result<Self, Failure> {
        let name = session.run.instance_name(number);
        let is_own =
            |(kind, _): &&(ImageKind, Layout)| ImageKind::of(placement.hypervisor) == Some(*kind);
        let (kind, layout) = *session.layouts.iter().find(is_own).expect("the plan lists images");
        let mut op = build_opcode(session, name.clone(), &placement, kind, layout);
        op.nics.extend(nic);
        op.beparams.auto_balance = Some(is_protected);
        session.cluster.execute(op).await?;
        let uuid = session.cluster.client.find_instance_uuid(name.as_str()).await?;
        let checksum = String::new();
        let mut guest = Self {
            session,
            name,
            placement,
            layout,
            number,
            uuid,
            n_requests: 0,
            boot_id: 0,
            checksum,
        };
        guest.await_boot().await?;
        Ok(guest)
    }

    /// Waits until the guest answers after a start.
    pub(crate) async fn await_boot(&mut self) -> Result<(), Failure> {
        (self.boot_id, _) = self.query_status().await?;
        // Six digits give each line of the ring its 16 bytes.
        let seed = 100_000 + self.number;
        let start = self.layout.area_start.0;
        let size = self.session.data_size.0;
        self.ask(&format!("open {start} {size} {seed}")).await.map(drop)
    }

    /// Returns the latest block that the guest has written and flushed.
    pub(crate) async fn latest_block(&mut self) -> Result<u64, Failure> {
        let (boot_id, block) = self.query_status().await?;
        if boot_id == self.boot_id { Ok(block) } else { Err(Problem::Restarted.into()) }
    }

    /// Describes the disk from now on, until the next [`Self::fill`].
    pub(crate) async fn expect_from_now(&mut self) -> Result<Expected, Failure> {
        let blocks = self.latest_block().await?..=u64::MAX;
        Ok(Expected { checksum: self.checksum.clone(), blocks })
    }

    /// Replaces the random data, and starts the ring. Returns how long the write took.
    pub(crate) async fn fill(&mut self) -> Result<Duration, Failure> {
        let (checksum, microseconds) = parse_pair(&self.ask("fill").await?)?;
        self.checksum = checksum;
        Ok(Duration::from_micros(microseconds))
    }

    /// Reads all data from the disk and compares them. Returns how long the read took.
    pub(crate) async fn verify(&mut self, expected: &Expected) -> Result<Duration, Failure> {
        self.checksum.clone_from(&expected.checksum);
        let answer = self.ask(&format!("verify {}", expected.checksum)).await?;
        let (block, microseconds): (u64, u64) = parse_pair(&answer)?;
        let (first, last) = expected.blocks.clone().into_inner();
        if block < first {
            let details = format!("block {first} was flushed, but the disk ends with {block}");
            return Err(Problem::DataLost.with(details));
        }
        if block > last {
            let details = format!("the disk has block {block}, but {last} was the latest one then");
            return Err(Problem::DataTooNew.with(details));
        }
        Ok(Duration::from_micros(microseconds))
    }

    /// Sends a request, and returns the values of its answer.
    pub(crate) async fn ask(&mut self, request: &str) -> Result<String, Failure> {
        self.exchange(request, self.session.timeout).await
    }

    /// Returns the boot's id and the latest block. A guest that is booting or has just migrated
    /// may miss the request.
    async fn query_status(&mut self) -> Result<(u32, u64), Failure> {
        parse_pair(&self.exchange("status", GREETING_INTERVAL).await?)
    }

    /// Sends the request after each `interval`, until it is answered.
    async fn exchange(&mut self, request: &str, interval: Duration) -> Result<String, Failure> {
        let client = &self.session.cluster.client;
        self.n_requests += 1;
        // The empty line ends whatever a booting guest has received of an earlier request.
        let line = format!("\nqualify {} {request}\n", self.n_requests);
        let deadline = Instant::now() + self.session.timeout;
        let mut send_at = Instant::now();
        let mut console = Vec::new();
        let mut offset = 0;
        let mut last_error = None;
        while Instant::now() < deadline {
            if Instant::now() >= send_at {
                last_error = client.write_console(self.uuid, line.clone().into_bytes()).await.err();
                send_at = Instant::now()
                    + if last_error.is_some() { GREETING_INTERVAL } else { interval };
            }
            match client.read_console(self.uuid, offset, GREETING_INTERVAL).await {
                Ok(chunk) => {
                    offset = chunk.offset + chunk.bytes.len() as u64;
                    console.extend(&chunk.bytes);
                    console.drain(..console.len().saturating_sub(CONSOLE_BYTES_MAX));
                    if chunk.closed {
                        sleep(GREETING_INTERVAL).await;
                    }
                }
                Err(error) => {
                    last_error = Some(error);
                    sleep(GREETING_INTERVAL).await;
                }
            }
            if let Some(answer) = find_answer(&String::from_utf8_lossy(&console), self.n_requests) {
                return answer;
            }
        }
        Err(match last_error {
            Some(error) => Problem::GuestSilent.with(Failure::from(error).details),
            None => Problem::GuestSilent.with(quote_end(&String::from_utf8_lossy(&console))),
        })
    }
}

fn build_opcode(
    session: &Session<'_>,
    name: InstanceName,
    placement: &Placement,
    image: ImageKind,
    layout: Layout,
) -> InstanceCreate {
    let Session { site, selection, run, .. } = session;
    let mut disk = DiskRequest::new(layout.disk_size);
    if let Some(provider) = &selection.provider
        && placement.storage == DiskTemplate::Ext
    {
        disk = disk.with_provider(provider);
    }
    let mut op = InstanceCreate::new(name, placement.storage)
        .on_node(site.node(placement.node).name.clone())
        .with_hypervisor(placement.hypervisor)
        .with_disk(disk)
        .with_memory(MiB(BASE_MEMORY.0 + session.data_size.0))
        .with_vcpus(1)
        .with_os(&format!("{IMAGE_OS}{}", run.image_name(image)));
    for (name, value) in required_parameters(placement.hypervisor) {
        op = op.with_hypervisor_parameter(name, value);
    }
    let given = selection.hypervisors.iter().filter(|given| given.kind() == placement.hypervisor);
    for (name, value) in given.flat_map(|given| given.rows()) {
        op = op.with_hypervisor_parameter(name, &value);
    }
    op.snode = placement.secondary.map(|node| site.node(node).name.clone());
    op.osparams.insert("cloud-init".to_owned(), "no".to_owned());
    op.tags.push(run.tag());
    op.ignore_ipolicy = true;
    op
}

/// Returns the answer to request `id`, once its line is complete.
fn find_answer(console: &str, id: u32) -> Option<Result<String, Failure>> {
    let (_, rest) = console.split_once(&format!("qualified {id} "))?;
    let line = rest.split_once('\n')?.0.trim();
    if let Some(values) = line.strip_prefix("ok") {
        return Some(Ok(values.trim().to_owned()));
    }
    Some(Err(match line {
        "failed lost" => Problem::DataLost.into(),
        "failed memory" => Problem::MemoryDamaged.into(),
        "failed io" => Problem::DiskError.into(),
        "failed link" => Problem::NoLink.into(),
        _ => Problem::Protocol.with(escape_controls(line)),
    }))
}

/// Parses an answer with two values.
pub(crate) fn parse_pair<A: FromStr, B: FromStr>(answer: &str) -> Result<(A, B), Failure> {
    let parse = |(first, second): (&str, &str)| first.parse().ok().zip(second.parse().ok());
    let pair = answer.split_once(' ').and_then(parse);
    pair.ok_or_else(|| Problem::Protocol.with(escape_controls(answer)))
}

fn quote_end(console: &str) -> String {
    let lines = console.lines().map(str::trim).filter(|line| !line.starts_with("qualif"));
    let lines: Vec<&str> = lines.filter(|line| !line.is_empty()).collect();
    match &lines[lines.len().saturating_sub(CONSOLE_LINES)..] {
        [] => "its console has no messages".to_owned(),
        last => format!("its console ends with: {}", escape_controls(&last.join(" | "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_complete_answer_to_this_request_counts() {
        let console = "qualify 1 status\r\nqualified 1 ok 7 0\r\nqualified 12 ok 7 3";
        assert_eq!(find_answer(console, 1).expect("found").expect("ok"), "7 0");
        assert!(find_answer(console, 2).is_none());
        assert!(find_answer(console, 12).is_none());
    }

    #[test]
    fn a_guest_that_has_lost_data_fails_the_check() {
        let failure = find_answer("qualified 3 failed lost\r\n", 3).expect("found").unwrap_err();
        assert_eq!(failure.problem, Problem::DataLost);
    }
}
