//! Tests of `gantry gateway` and the related Ganeti tools.

use crate::harness::Session;

// covers: C260 C261 C262
#[tokio::test(start_paused = true)]
async fn output_matches_snapshot() {
    let lines = [
        "gantry gateway add-user bob",
        "gantry gateway add-user --oidc ann --rights write",
        "gantry gateway list-users",
        "gantry gateway remove-user bob",
        "gantry gateway remove-user ann",
        "gantry gateway remove-user -f --json ann",
        "gantry gateway run --listen none",
        "gantry gateway run --listen 5080",
        "gantry gateway run --oidc-issuer https://login.example",
        "gantry gateway show-acme",
        "gantry gateway show-acme --json",
        "mon-collector lv",
        "mon-collector none",
        "confd-client -r 1",
        "query-config --addr ::1 /cluster /nodes/id",
        "query-config -a node2.example:99 --json /cluster",
        "query-config /cluster /none",
        "check-cert-expired old.pem",
        "check-cert-expired valid.pem",
    ];
    Session::new().check("gateway", &lines).await;
}

#[tokio::test(start_paused = true)]
async fn a_typed_password_can_be_corrected_and_must_be_repeated() {
    for (keys, is_set) in [
        ("passwor\u{e4}\x7fd\rpassword\r", true),
        ("password\rpasswort\r", false),
        ("\u{e4}\u{e4}\u{e4}\u{e4}\r\u{e4}\u{e4}\u{e4}\u{e4}\r", false),
    ] {
        let session = Session::with_terminal_input(keys);
        assert_eq!(session.run("gantry gateway add-user bob").await.code.0 == 0, is_set);
        assert_eq!(session.machine.last_call().contains("\"password\""), is_set);
    }
}

#[tokio::test(start_paused = true)]
async fn daemon_util_stops_only_the_gateway_for_the_daemons_that_it_replaces() {
    let session = Session::new();
    for (name, unit) in [("ganeti-mond", "gantry-gateway"), ("ganeti-noded", "gantry")] {
        assert_eq!(session.run(&format!("daemon-util stop {name}")).await.code.0, 0);
        assert_eq!(session.machine.last_call(), format!("/bin/systemctl stop {unit}"));
    }
}
