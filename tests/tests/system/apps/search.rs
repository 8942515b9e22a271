//! Tests search through the Rust client and the commands of the manual.

use anyhow::{Result, ensure};
use chat_client::{Client, Code, Config, Content, SearchQuery, Target, Token, Trust, ids::GroupId};
use chat_tests::{node::Node, scratch, wait::until};
use serde_json::json;

use super::{
    backend::{Api, one_node, text},
    manual::run_page,
};

/// The ids of all results. Small pages make the client continue.
async fn find(client: &Client, words: &str) -> Result<Vec<i64>> {
    let mut query = SearchQuery::new(words);
    query.page_size = 2;
    let (mut search, mut found) = (client.search(query), Vec::new());
    while let Some(results) = search.next_results().await? {
        found.extend(results.iter().map(|it| it.event.msg_id));
    }
    let progress = search.progress();
    ensure!(
        progress.scanned > 0 && progress.scanned == progress.total,
        "{progress:?}"
    );
    Ok(found)
}

/// Sends that word over QUIC, WebSocket and the server API, in searches that succeed and in refused ones.
async fn search_for_xylophone(node: &Node, over_quic: &Client, api: &Api) -> Result<()> {
    let (word, long) = ("xylophone", "xylophone ".repeat(33));
    for client in [over_quic, &node.connect("bob").await?.0] {
        ensure!(find(client, word).await?.is_empty());
        let refused = client.search(SearchQuery::new(&long)).next_results().await;
        assert_eq!(refused.unwrap_err().code(), Some(Code::LimitExceeded));
    }
    let stranger = Api {
        key: "chatd_unknown".into(),
        ..api.clone()
    };
    for (api, body, status) in [
        (api, json!({"query": word}), 200),
        (api, json!({"query": long}), 400),
        (api, json!({"query": word, "cursor": "AAAA"}), 400),
        (api, json!({"attachments": word}), 400),
        (&stranger, json!({"query": word}), 401),
    ] {
        let answer = api.call("POST", "/users/alice/search", &body);
        assert_eq!(answer.0, status, "{body}: {answer:?}");
    }
    Ok(())
}

#[test]
fn the_page_runs_as_written() -> Result<()> {
    let afterwards = r#"chatctl --as bob search gate 2>&1
        chatctl --as bob search gate --in 'group:alice & bob'  # fails with e2ee search
        chatctl --as bob search '?!'  # fails with the query is empty
        chatctl --as bob e2ee search '?!'  # fails with the query is empty
        echo "by bob: $(chatctl --as bob e2ee search gate --from bob | wc -l)"
        echo "limited: $(chatctl --as alice search --from bob --limit 1 -o json | wc -l)""#;
    let output = run_page("apps/search.md", afterwards)?;
    for part in [
        "Z alice [group hikers]: The trail opens next week",
        "Z bob: Đường lên núi",
        "Z bob: 山でバッタと鈴虫を見た",
        "Z alice [group alice & bob]: The gate code is 7319",
        "(no messages found)\n(encrypted conversations are not included",
        "by bob: 0",
        "limited: 1",
    ] {
        ensure_contains!(output, part);
    }
    ensure!(output.matches("The trail opens").count() == 2, "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_found_in_memory_in_segments_and_after_a_restart_and_no_query_is_logged()
-> Result<()> {
    let folder = scratch::folder()?;
    let settings = ["shards.flush_bytes=65536", "logging.filter=trace"];
    let (mut node, api) = one_node(folder.path(), &settings);
    // A QUIC connection writes to the trace log, which shows that the filter is in effect.
    let mut config = Config::new(node.quic().parse()?, Token::dev("alice"), 1);
    config.trust = Trust::CaFile(node.certificate());
    let (alice, _) = Client::connect(config).await?;
    let channel = alice.channel_create("news", Vec::new()).await?.group;
    let targets = [Target::name("bob"), Target::Group(GroupId(channel))];
    let send = async |to: &Target, text: &str| -> Result<i64> {
        Ok(alice
            .send(to.clone(), Content::text(text))
            .await?
            .await?
            .msg_id)
    };
    let mut sent = Vec::new();
    let mut send_needles = async || -> Result<Vec<i64>> {
        for to in targets.iter().cycle().take(6) {
            sent.push(send(to, "a needle").await?);
        }
        sent.sort_unstable_by(|a, b| b.cmp(a));
        Ok(sent.clone())
    };

    let in_memory = send_needles().await?;
    assert_eq!(find(&alice, "needle").await?, in_memory);
    let flushed = || node.metric("chatd_flush_written_bytes_total").unwrap();
    ensure!(flushed() == 0.0);
    for to in &targets {
        let before = flushed();
        for _ in 0..10 {
            send(to, &"hay ".repeat(2_000)).await?;
        }
        until("the shard is flushed", || flushed() > before);
    }
    let all = send_needles().await?;
    assert_eq!(find(&alice, "needle").await?, all);
    let direct = json!({"query": "needle", "conversation": {"user": "bob"}});
    let page = api.post("/users/alice/search", direct);
    assert_eq!(page["items"].as_array().map(Vec::len), Some(6));

    search_for_xylophone(&node, &alice, &api).await?;

    node.kill();
    node.restart()?;
    assert_eq!(find(&alice, "needle").await?, all);
    let log = node.log();
    ensure!(log.contains("TRACE"), "{log}");
    ensure!(
        !log.contains("xylophone") && !log.contains("needle"),
        "{log}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_results_among_a_thousand_groups_and_channels_take_one_request() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(
        folder.path(),
        &[
            "api.requests_per_second=100000",
            "limits.sends_burst=100000",
        ],
    );
    let share = |at: usize| -> i64 {
        let group = json!({"name": "ticket", "owner": "customer", "channel": at < 25, "permissions": {"earlier_history": true}});
        let id = api.post("/groups", group)["id"].take();
        let message =
            json!({"from": "customer", "to": {"group": id}, "content": {"text": "my invoice"}});
        let sent = api.post("/messages", message);
        api.post(
            &format!("/groups/{}/members", text(&id)),
            json!({"members": ["agent"]}),
        );
        text(&sent["id"]).parse().unwrap()
    };
    let mut sent = std::thread::scope(|scope| {
        let threads = [(); 10].map(|()| scope.spawn(|| Vec::from_iter((0..100).map(share))));
        threads.map(|it| it.join().unwrap()).concat()
    });
    sent.sort_unstable_by(|a, b| b.cmp(a));
    let (agent, _events) = node.connect("agent").await?;
    let mut query = SearchQuery::new("invoice");
    query.page_size = 200;
    until("the server API finds them all in that order", || {
        let (mut search, mut found) = (
            json!({"query": "invoice", "limit": 200, "cursor": ""}),
            Vec::<i64>::new(),
        );
        while !search["cursor"].is_null() {
            let mut page = api.post("/users/agent/search", search.clone());
            let items = page["items"].as_array().unwrap().iter();
            found.extend(items.map(|it| text(&it["id"]).parse::<i64>().unwrap()));
            search["cursor"] = page["next_cursor"].take();
        }
        found == sent
    });
    let mut search = agent.search(query);
    for expected in sent.chunks(200) {
        let results = search.next_results().await?.unwrap_or_default();
        assert_eq!(
            Vec::from_iter(results.iter().map(|it| it.event.msg_id)),
            expected
        );
    }
    Ok(())
}
