//! Limits the traffic of a guest's interface with `tc`. The settings vanish with the interface.
//!
//! Traffic to the guest leaves the node through the interface, where it can be queued. Traffic from
//! the guest arrives there, and can only be dropped.

use std::path::PathBuf;

use gantry_host::Command;
use gantry_model::config::RateLimits;

use super::NicSetup;
use super::links::{NETWORK_TIMEOUT, find_program};
use crate::error::HvError;

/// Where iproute2's `tc` may be installed.
const TC_PROGRAMS: [&str; 4] = ["/usr/sbin/tc", "/sbin/tc", "/usr/bin/tc", "/bin/tc"];

/// More than the largest packet with segmentation offload. A larger packet would always be dropped.
const PACKET_BYTES_MAX: u64 = 128 << 10;

/// What failed, for errors. `tc` does not say which kernel module is missing.
const LIMIT_OUTGOING: &str = "limit a guest's outgoing traffic, which needs the kernel modules \
    sch_ingress, cls_u32 and act_police (`gnt-instance modify --limit-net-out none` sets no limit)";
const LIMIT_INCOMING: &str = "limit a guest's incoming traffic, which needs the kernel module \
    sch_tbf (`gnt-instance modify --limit-net-in none` sets no limit)";

/// A tenth of a second of traffic. With a smaller burst, TCP stays far below the limit.
fn burst_bytes(rate: u64) -> u64 {
    (rate / 10).max(PACKET_BYTES_MAX)
}

/// Returns the arguments of the `tc` commands that lead to `new`. A direction that neither `old`
/// nor `new` limits is not touched, so that a network script can have rules of its own.
fn tc_commands(tap: &str, old: RateLimits, new: RateLimits) -> Vec<String> {
    let mut commands = Vec::new();
    // Deleting a qdisc that does not exist fails, so each deletion first makes sure that it does.
    if new.net_in_bytes > 0 {
        let rate = new.net_in_bytes;
        let burst = burst_bytes(rate);
        commands.push(format!(
            "qdisc replace dev {tap} root tbf rate {rate}bps burst {burst} latency 50ms"
        ));
    } else if old.net_in_bytes > 0 {
        commands.push(format!("qdisc replace dev {tap} root pfifo"));
        commands.push(format!("qdisc del dev {tap} root"));
    }
    if old.net_out_bytes > 0 {
        commands.push(format!("qdisc replace dev {tap} ingress"));
        commands.push(format!("qdisc del dev {tap} ingress"));
    }
    if new.net_out_bytes > 0 {
        let rate = new.net_out_bytes;
        let burst = burst_bytes(rate);
        commands.push(format!("qdisc replace dev {tap} ingress"));
        commands.push(format!(
            "filter add dev {tap} parent ffff: protocol all u32 match u32 0 0 police rate \
             {rate}bps burst {burst} mtu {PACKET_BYTES_MAX} drop"
        ));
    }
    commands
}

impl NicSetup<'_> {
    pub(crate) fn find_tc(&self) -> Result<PathBuf, HvError> {
        find_program(self.runner, &TC_PROGRAMS, "iproute2")
    }

    /// Sets the limits of `tap` to `new`. `old` has those that may be in force.
    pub(crate) async fn shape(
        &self,
        tap: &str,
        old: RateLimits,
        new: RateLimits,
    ) -> Result<(), HvError> {
        for line in tc_commands(tap, old, new) {
            let args: Vec<&str> = line.split(' ').collect();
            let command = Command::new(self.find_tc()?).args(args).timeout(NETWORK_TIMEOUT);
            let is_outgoing = line.contains("ingress") || line.contains("police");
            let attempt = if is_outgoing { LIMIT_OUTGOING } else { LIMIT_INCOMING };
            let result = self.runner.run(command).await;
            result.map_err(|source| HvError::Tool { attempt, source: Box::new(source) })?;
        }
        Ok(())
    }
}
