//! Runs the link conformance suite on the QUIC link.

#[tokio::test]
async fn the_quic_link_passes_the_suite() {
    gantry_link::conformance::check(&crate::fixture::QuicFixture::new()).await;
}
