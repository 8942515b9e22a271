//! A restarted node rejoins its cluster while DNS is slow or down.

use chat_tests::programs::stdout;

use super::*;

/// Replaces `getaddrinfo` in a node: each lookup takes 5 s, as with one dead name server, or fails.
const RESOLVER: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdlib.h>
#include <unistd.h>
int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
                struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    if (getenv("DNS_IS_DOWN")) return EAI_AGAIN;
    sleep(5);
    return real(name, service, hints, found);
}
"#;

#[test]
fn a_restarted_node_rejoins_while_dns_is_slow_or_down() -> anyhow::Result<()> {
    let names = ["a", "b", "c"];
    let mut all = Members::named(&names)?;
    all.shards = 2;
    fs::write(all.folder().join("resolver.c"), RESOLVER)?;
    let arguments = "-shared -fPIC -o resolver.so resolver.c -ldl".split(' ');
    stdout(Command::new("cc").args(arguments).current_dir(all.folder()))?;
    let mut nodes = Vec::new();
    for (at, port) in all.ports.iter().enumerate() {
        let advertise = format!("peer.advertise=localhost:{port}");
        nodes.push(Node::spawn(all.member(at).set(&[&advertise]))?);
    }
    for node in &nodes {
        discovers(node, names.len())?;
    }
    exits(bootstrap(&all, &nodes[0], &names)?, 0, &[])?;
    let node = &mut nodes[2];
    node.wait_ready(TIMEOUT)?;
    let saved = node.data().join("ADDRESSES");
    node.wait_until(TIMEOUT, |_| Ok(saved.exists()))?;

    node.kill();
    fs::remove_file(&saved)?;
    let preload = ("LD_PRELOAD".into(), all.folder().join("resolver.so").into());
    node.options_mut().environment.push(preload);
    node.restart()?;
    let has_both = || {
        Some(
            fs::read_to_string(&saved)
                .ok()?
                .matches("localhost")
                .count()
                == 2,
        )
    };
    node.wait_until(TIMEOUT, |_| Ok(has_both() == Some(true)))?;

    node.kill();
    let down = ("DNS_IS_DOWN".into(), "1".into());
    node.options_mut().environment.push(down);
    node.restart()?;
    node.wait_for_log("the last known addresses are used")?;
    chat_tests::members::advises(node, &["cannot look up the names of", "repair the DNS"])
}
