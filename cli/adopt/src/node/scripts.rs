//! Notices a site's changes to Ganeti's network scripts. Gantry does not run those, so guests would
//! get their interfaces without what the changes set up.

use std::path::Path;

use gantry_hv::kvm::NETWORK_SCRIPTS;

use crate::ganeti::run_program;
use crate::report::Report;

const GANETI_SCRIPTS: [&str; 2] = ["/usr/lib/ganeti/net-common", "/usr/lib/ganeti/kvm-ifup"];

pub(super) async fn check(node: &str, report: &mut Report) {
    let [own_script, _] = NETWORK_SCRIPTS;
    for script in GANETI_SCRIPTS {
        match is_original(Path::new(script)).await {
            Some(true) => {}
            Some(false) if Path::new(own_script).exists() => report
                .notice(node, format!("{script} has been changed; Gantry only runs {own_script}")),
            Some(false) => report.obstacle(
                node,
                format!(
                    "{script} has been changed, and Gantry does not run it; put what guests need \
                     into {own_script}, which gets the same environment"
                ),
            ),
            None => report.notice(
                node,
                format!(
                    "{script} is from no package; if you have changed it, put that into \
                     {own_script}"
                ),
            ),
        }
    }
}

/// Whether the file is as a Debian package has installed it; `None` if none has.
async fn is_original(script: &Path) -> Option<bool> {
    let path = script.canonicalize().ok()?;
    let path = path.to_str()?;
    let owners = run_program(&["dpkg-query", "--search", path]).await.ok()?;
    // The last line names the package. Earlier ones describe a diversion.
    let (package, _) = owners.lines().last()?.split_once(": ")?;
    let checksums =
        run_program(&["dpkg-query", "--control-show", package, "md5sums"]).await.ok()?;
    let actual = run_program(&["md5sum", path]).await.ok()?;
    let expected = checksums.lines().find_map(|line| line.strip_suffix(path.strip_prefix('/')?))?;
    Some(actual.starts_with(expected))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[ignore = "needs dpkg"]
    async fn only_a_file_of_a_package_can_be_compared() {
        assert_eq!(is_original(Path::new("/usr/bin/dpkg")).await, Some(true));
        let own = tempfile::NamedTempFile::new().expect("a file");
        assert_eq!(is_original(own.path()).await, None);
    }
}
