//! A token source and a certificate verifier, as a phone's platform provides them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::Result;
use chat_client::{Client, Config, Options, Token, media::Upload};
use chat_tests::{
    node::{self, Node},
    scratch,
};

use crate::{edge::tokens::Signer, messages::send_text};

#[tokio::test]
async fn a_token_source_that_fails_every_other_time_keeps_one_session() -> Result<()> {
    let (signer, keys) = (Signer::new("a"), tempfile::NamedTempFile::new()?);
    std::fs::write(&keys, &signer.set)?;
    let setting = format!("auth.jwks_file={}", keys.path().display());
    let node = Node::start_with(node::Options::default().set(&[&setting]))?;
    let calls = AtomicU32::new(0);
    let options = Options::default().token_source(move || {
        std::future::ready(match calls.fetch_add(1, Relaxed) {
            1 => Ok(signer.token("ana", 10)),
            3 => Ok(signer.token("ana", 600)),
            _ => Err("the backend is down"),
        })
    });
    let mut config = Config::new(node.websocket().parse()?, Token::Fixed(String::new()), 1);
    let (client, _) = Client::connect_with(config.clone(), options.clone()).await?;
    tokio::time::sleep(Duration::from_secs(12)).await;
    send_text(&client, "ana", "still here").await?;
    assert_eq!(client.statistics().connects, 1);

    config.connect_timeout = Duration::ZERO;
    let error = Client::connect_with(config, options).await.unwrap_err();
    assert_contains!(
        error.to_string(),
        "the token source failed: the backend is down"
    );
    Ok(())
}

#[tokio::test]
async fn the_application_verifies_the_chain_of_sessions_and_files() -> Result<()> {
    let node = Node::start()?;
    let own = chat_net::pem::certificates(&std::fs::read(node.certificate())?)?;
    for scheme in ["quic", "wss"] {
        let mut config = Config::new(
            format!("{scheme}://{}", node.address()).parse()?,
            Token::dev(scheme),
            1,
        );
        let (own, calls) = (own.clone(), Arc::new(AtomicU32::new(0)));
        let counted = Arc::clone(&calls);
        let options = Options::default().verify_chain(move |chain, host| {
            assert_eq!((chain[0], host), (&own[0][..], "127.0.0.1"));
            counted.fetch_add(1, Relaxed);
            Ok(())
        });
        let (client, _) = Client::connect_with(config.clone(), options).await?;
        let file = client.upload(Upload::bytes("file", "text/plain")).await?;
        assert_eq!(client.download(&file).await?, "file");
        assert!(calls.load(Relaxed) >= 2);

        config.connect_timeout = Duration::ZERO;
        let options = Options::default().verify_chain(|_, _| Err("unknown CA".into()));
        let error = Client::connect_with(config, options).await.unwrap_err();
        assert_contains!(error.to_string(), "rejected the certificate: unknown CA");
    }
    Ok(())
}

#[tokio::test]
async fn an_accepted_chain_must_still_have_the_host_name() -> Result<()> {
    let (pair, folder) = (
        rcgen::generate_simple_self_signed(["other.test".into()])?,
        scratch::folder()?,
    );
    let mut options = node::Options::default();
    for (name, pem) in [
        ("certificate", pair.cert.pem()),
        ("key", pair.signing_key.serialize_pem()),
    ] {
        let path = folder.path().join(name);
        std::fs::write(&path, pem)?;
        options = options.set(&[&format!("tls.{name}={}", path.display())]);
    }
    let node = Node::start_with(options)?;
    let mut config = Config::new(node.quic().parse()?, Token::dev("ana"), 1);
    config.connect_timeout = Duration::ZERO;
    let connected = Client::connect_with(config, Options::default().verify_chain(|_, _| Ok(())));
    assert_contains!(
        connected.await.unwrap_err().to_string(),
        "is for another name"
    );
    Ok(())
}
