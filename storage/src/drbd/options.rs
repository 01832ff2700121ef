//! Translates Ganeti's DRBD disk parameters into `drbdsetup` options.

use gantry_model::config::disks::{DrbdLink, DrbdProtocol};
use gantry_model::params::InheritedValue;

/// How long the peer may take to answer a ping, in tenths of a second. A busy host misses DRBD's
/// own half second, and during a migration that ends in a split brain. A higher value holds up
/// writes for longer after a real failure.
const PING_TIMEOUT_DS: u32 = 50;

fn split_options(custom: &str) -> impl Iterator<Item = String> {
    custom.split_whitespace().map(str::to_owned)
}

/// Options for `attach` and `disk-options`. DRBD 8.4 also takes the resync options there.
pub(super) fn disk_options(link: &DrbdLink, with_resync: bool) -> Vec<String> {
    let params = link.parameters.filled();
    let mut options = vec!["--on-io-error=detach".to_owned()];
    let disabled = [
        (params.disk_barriers.no_barrier, "--disk-barrier=no"),
        (params.disk_barriers.no_flushes, "--disk-flushes=no"),
        (params.disk_barriers.no_drain, "--disk-drain=no"),
        (params.meta_barriers, "--md-flushes=no"),
    ];
    for (is_disabled, option) in disabled {
        if is_disabled {
            options.push(option.to_owned());
        }
    }
    if with_resync {
        options.extend(resync_options(link));
    }
    options.extend(split_options(&params.disk_custom));
    options
}

/// Resync options, which DRBD 9 takes in `peer-device-options`.
pub(super) fn resync_options(link: &DrbdLink) -> Vec<String> {
    let params = link.parameters.filled();
    if params.dynamic_resync {
        return vec![
            format!("--c-plan-ahead={}", params.c_plan_ahead),
            format!("--c-fill-target={}", params.c_fill_target),
            format!("--c-delay-target={}", params.c_delay_target),
            format!("--c-max-rate={}", params.c_max_rate),
            format!("--c-min-rate={}", params.c_min_rate),
        ];
    }
    let mut options = vec![format!("--resync-rate={}", params.resync_rate)];
    // DRBD's dynamic resync controller is on by default and ignores the fixed rate. Ganeti leaves
    // it on.
    if !link.is_ganeti_style() {
        options.push("--c-plan-ahead=0".to_owned());
    }
    options
}

/// Options for `connect` and `net-options`. Dual-primary mode needs protocol C.
pub(super) fn net_options(link: &DrbdLink, two_primaries: bool) -> Vec<String> {
    let params = link.parameters.filled();
    let protocol = if two_primaries { DrbdProtocol::C } else { params.protocol };
    // Resolve a split brain automatically only if one replica has no changes.
    let policies = ["--after-sb-0pri=discard-zero-changes", "--after-sb-1pri=consensus"];
    let mut options = Vec::from(policies.map(str::to_owned));
    // With two values, the options in effect would never match these.
    if !params.net_custom.contains("--ping-timeout") {
        options.push(format!("--ping-timeout={PING_TIMEOUT_DS}"));
    }
    options.extend(split_options(&params.net_custom));
    // These options come last, so that no custom option overrides them.
    options.extend([
        format!("--protocol={}", protocol.to_text()),
        format!("--allow-two-primaries={}", if two_primaries { "yes" } else { "no" }),
        format!("--cram-hmac-alg={}", if link.is_ganeti_style() { "md5" } else { "sha256" }),
        format!("--shared-secret={}", link.shared_secret()),
    ]);
    options
}

#[cfg(test)]
mod tests {
    use gantry_model::params::InheritedOverrides;

    use super::*;

    fn link(overrides: &[(&str, &str)]) -> DrbdLink {
        let mut link = DrbdLink::default();
        for (name, text) in overrides {
            link.parameters.set(name, text).expect("valid");
        }
        link
    }

    // covers: D20 D23 D24 D26 D29 D30 D33
    #[test]
    fn the_resync_rate_is_fixed_unless_dynamic_resync_is_enabled() {
        let fixed = "--on-io-error=detach --resync-rate=61440 --c-plan-ahead=0";
        assert_eq!(disk_options(&link(&[]), true).join(" "), fixed);
        let overrides = [
            ("dynamic-resync", "True"),
            ("c-max-rate", "9000"),
            ("disk-barriers", "fb"),
            ("meta-barriers", "True"),
            ("disk-custom", "--al-extents 3389"),
        ];
        let expected = "--on-io-error=detach --disk-barrier=no --disk-flushes=no --md-flushes=no \
            --c-plan-ahead=20 --c-fill-target=0 --c-delay-target=1 --c-max-rate=9000 \
            --c-min-rate=4096 --al-extents 3389";
        assert_eq!(disk_options(&link(&overrides), true).join(" "), expected);
    }

    #[test]
    fn a_custom_ping_timeout_overrides_the_default() {
        let timeouts = |overrides| {
            let options = net_options(&link(overrides), true).into_iter();
            options.filter(|option| option.contains("ping-timeout")).collect::<Vec<_>>()
        };
        assert_eq!(timeouts(&[]), ["--ping-timeout=50"]);
        assert_eq!(timeouts(&[("net-custom", "--ping-timeout=5")]), ["--ping-timeout=5"]);
    }

    // covers: D27 D28
    #[test]
    fn dual_primary_mode_always_uses_protocol_c() {
        let link = link(&[("protocol", "A"), ("net-custom", "--protocol=B")]);
        let last = |two_primaries| {
            net_options(&link, two_primaries)
                .into_iter()
                .rfind(|option| option.contains("protocol"))
        };
        assert_eq!(last(false).as_deref(), Some("--protocol=A"));
        assert_eq!(last(true).as_deref(), Some("--protocol=C"));
    }
}
