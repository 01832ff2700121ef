//! The options of `drbdsetup` for Ganeti's disk parameters (rows D20 to D34, D82, D83).

use gantry_model::disks::DrbdLink;

fn custom<'a>(link: &'a DrbdLink, name: &str) -> impl Iterator<Item = String> + use<'a> {
    link.parameter(name).split_whitespace().map(str::to_owned)
}

/// For `attach` and `disk-options`. DRBD 8.4 also takes those of the resync there.
pub(super) fn of_disk(link: &DrbdLink, with_resync: bool) -> Vec<String> {
    let mut options = vec!["--on-io-error=detach".to_owned()];
    for (letter, name) in [('b', "barrier"), ('f', "flushes"), ('d', "drain")] {
        if link.parameter("disk-barriers").contains(letter) {
            options.push(format!("--disk-{name}=no"));
        }
    }
    if link.parameter("meta-barriers") == "True" {
        options.push("--md-flushes=no".to_owned());
    }
    if with_resync {
        options.extend(of_resync(link));
    }
    options.extend(custom(link, "disk-custom"));
    options
}

/// For `peer-device-options` of DRBD 9.
pub(super) fn of_resync(link: &DrbdLink) -> Vec<String> {
    let option = |name| format!("--{name}={}", link.parameter(name));
    if link.parameter("dynamic-resync") == "True" {
        let names = ["c-plan-ahead", "c-fill-target", "c-delay-target", "c-max-rate", "c-min-rate"];
        return names.map(option).into();
    }
    // DRBD's controller is on by default, and then ignores the rate.
    vec![option("resync-rate"), "--c-plan-ahead=0".to_owned()]
}

/// For `connect` and `net-options`. Two primaries need protocol C.
pub(super) fn of_network(link: &DrbdLink, two_primaries: bool) -> Vec<String> {
    let protocol = if two_primaries { "C" } else { link.parameter("protocol") };
    // A split brain is only resolved where one side has changed nothing.
    let policies = ["--after-sb-0pri=discard-zero-changes", "--after-sb-1pri=consensus"];
    let mut options = Vec::from(policies.map(str::to_owned));
    options.extend(custom(link, "net-custom"));
    // Last, so that no custom option overrides them.
    options.extend([
        format!("--protocol={protocol}"),
        format!("--allow-two-primaries={}", if two_primaries { "yes" } else { "no" }),
        "--cram-hmac-alg=sha256".to_owned(),
        format!("--shared-secret={}", link.shared_secret()),
    ]);
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(set: &[(&str, &str)]) -> DrbdLink {
        let parameters = set.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        DrbdLink { parameters, ..DrbdLink::default() }
    }

    // covers: D20 D23 D24 D26 D29 D30 D33
    #[test]
    fn the_rate_is_fixed_unless_the_controller_is_wanted() {
        let fixed = "--on-io-error=detach --resync-rate=61440 --c-plan-ahead=0";
        assert_eq!(of_disk(&link(&[]), true).join(" "), fixed);
        let set = [
            ("dynamic-resync", "True"),
            ("c-max-rate", "9000"),
            ("disk-barriers", "fb"),
            ("meta-barriers", "True"),
            ("disk-custom", "--al-extents 3389"),
        ];
        let expected = "--on-io-error=detach --disk-barrier=no --disk-flushes=no --md-flushes=no \
            --c-plan-ahead=20 --c-fill-target=0 --c-delay-target=1 --c-max-rate=9000 \
            --c-min-rate=4096 --al-extents 3389";
        assert_eq!(of_disk(&link(&set), true).join(" "), expected);
    }

    // covers: D27 D28
    #[test]
    fn a_migration_uses_protocol_c_whatever_is_set() {
        let link = link(&[("protocol", "A"), ("net-custom", "--protocol=B")]);
        let last = |two| of_network(&link, two).into_iter().rfind(|it| it.contains("protocol"));
        assert_eq!(last(false).as_deref(), Some("--protocol=A"));
        assert_eq!(last(true).as_deref(), Some("--protocol=C"));
    }
}
