//! `gantry gateway`

use crate::harness::Session;

#[tokio::test(start_paused = true)]
async fn texts() {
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
        "mon-collector lv",
        "mon-collector none",
    ];
    Session::new().check("gateway", &lines).await;
}

#[tokio::test(start_paused = true)]
async fn a_typed_password_can_be_corrected_and_must_be_repeated() {
    for (keys, is_set) in
        [("passwor\u{e4}\x7fd\rpassword\r", true), ("password\rpasswort\r", false)]
    {
        let session = Session::typing(keys);
        assert_eq!(session.run("gantry gateway add-user bob").await.code.0 == 0, is_set);
        assert_eq!(session.machine.last().contains("\"password\""), is_set);
    }
}
