//! The health checks of the client port.

use anyhow::Result;
use chat_tests::{cluster, http, wait::TIMEOUT};

use crate::deployment::with_settings;

#[test]
fn the_client_port_is_ready_only_with_a_quorum_and_gives_no_reason() -> Result<()> {
    let mut nodes = cluster::three(&with_settings(&["edge.web=false"]))?;
    let address = nodes[0].address();
    let get = |path| http::probe(address, path);
    assert_eq!(get("/readyz?clients")?, (200, "ready\n".into()));
    nodes.truncate(1);
    nodes[0].wait_until(TIMEOUT, |_| {
        Ok(get("/readyz")? == (503, "not ready\n".into()))
    })?;
    assert_eq!(get("/healthz")?.0, 200);
    Ok(())
}
