//! How a session notices that its connection is gone, and what it says again on the next one.

use super::*;

#[test]
fn silence_is_answered_by_a_heartbeat_and_then_by_another_connection() {
    let mut world = World::new(None);
    world.settle();
    let quiet = world.session.deadline_ms();
    assert_eq!(quiet, 60_000);
    let mut out = Vec::new();
    world.session.tick(quiet, &mut out);
    let mut frames = Vec::new();
    world
        .session
        .transmit(quiet, &mut |frame| frames.push(frame.clone()));
    assert!(matches!(frames[0].body, Some(Body::Ping(_))));
    assert_eq!(world.session.deadline_ms(), quiet + PONG_MS);
    world.session.tick(quiet + PONG_MS, &mut out);
    assert!(matches!(out[..], [Output::Silent]));
    world.disconnect();
    world.now_ms = quiet + PONG_MS;
    world.settle();
    assert_eq!(
        world.session.deadline_ms(),
        world.now_ms + 30_000,
        "after a silent loss it knocks twice as often"
    );
}

#[test]
fn whoever_waits_for_an_answer_notices_sooner_that_the_server_is_gone() {
    let mut world = World::new(None);
    world.settle();
    world.now_ms = 30_000;
    world.send(2);
    assert!(world.transmit());
    assert_eq!(
        world.session.deadline_ms(),
        30_000 + PENDING_PING_INTERVAL_MS
    );
    let mut out = Vec::new();
    world.session.tick(32_000, &mut out);
    assert!(out.is_empty());
    assert_eq!(world.session.deadline_ms(), 32_000 + URGENT_PONG_MS);
    world.session.tick(37_000, &mut out);
    assert!(matches!(out[..], [Output::Silent]));
}

#[test]
fn pong_is_awaited_while_bytes_arrive_and_no_longer() {
    let mut world = World::new(None);
    world.settle();
    let mut out = Vec::new();
    for progress in [1, 2, 3, 3] {
        assert!(out.is_empty());
        let now_ms = world.session.deadline_ms();
        world.session.observe_progress(now_ms, progress);
        world.session.tick(now_ms, &mut out);
    }
    assert!(matches!(out[..], [Output::Silent]));
}

#[test]
fn a_transport_that_forgets_early_has_a_shorter_heartbeat() {
    let mut world = World::new(None);
    world.session.limit_heartbeat(3_000);
    world.settle();
    assert_eq!(world.session.deadline_ms(), 3_000);
}

#[test]
fn a_refused_token_is_final_and_an_overloaded_server_is_not() {
    for (code, is_final) in [(Code::BadToken, true), (Code::TooManyConnections, false)] {
        let mut world = World::new(None);
        world.connect();
        world.server.refuse(0, code);
        let error = world.server.to_client.pop_front().unwrap();
        let mut out = Vec::new();
        world.session.receive(0, error, &mut out);
        assert_eq!(
            matches!(out[..], [Output::Refused(_)]),
            is_final,
            "{code:?}"
        );
        assert_eq!(
            matches!(out[..], [Output::Lost { .. }]),
            !is_final,
            "{code:?}"
        );
    }
}

#[test]
fn subscriptions_are_made_again_on_each_connection() {
    let mut world = World::new(None);
    world.settle();
    let subscribe = Body::PresenceSubscribe(frame::PresenceSubscribe { users: vec![4, 5] });
    world.session.request(subscribe.clone());
    let mut frames = Vec::new();
    world
        .session
        .transmit(0, &mut |frame| frames.push(frame.clone()));
    let mut out = Vec::new();
    let done = Frame::new(frames[0].req, Body::Done(frame::Done {}));
    world.session.receive(0, done, &mut out);
    assert!(matches!(out[..], [Output::Answered { ticket: 1, .. }]));
    world.disconnect();
    world.connect();
    while world.transmit() {}
    world.serve(false);
    while world.receive() {}
    while world.transmit() {}
    assert!(
        world
            .to_server
            .iter()
            .any(|frame| frame.body.as_ref() == Some(&subscribe))
    );
}

/// One whose answer was lost with the connection was made twice on the next one, then three times.
#[test]
fn subscriptions_are_made_once_on_each_connection() {
    let mut world = World::new(None);
    world.settle();
    let users = vec![4, 5];
    let subscribe = Body::PresenceSubscribe(frame::PresenceSubscribe { users });
    world.session.request(subscribe.clone());
    let mut req = 0;
    world.session.transmit(0, &mut |frame| req = frame.req);
    let done = Frame::new(req, Body::Done(frame::Done {}));
    world.session.receive(0, done, &mut Vec::new());
    for _ in 0..3 {
        world.disconnect();
        world.connect();
        while world.transmit() {}
        world.serve(false);
        while world.receive() {}
        while world.transmit() {}
        let output = world.to_server.iter();
        let made = output.filter(|frame| frame.body.as_ref() == Some(&subscribe));
        assert_eq!(made.count(), 1);
        world.to_server.clear();
    }
}

/// Restoring the old connection's subscription would silently replace the new one.
#[test]
fn a_subscription_replaced_offline_stays_replaced() {
    let mut world = World::new(None);
    world.settle();
    let subscribe = |users: Vec<u64>| Body::PresenceSubscribe(frame::PresenceSubscribe { users });
    let follow = |follow| {
        Body::Marks(frame::MarksGet {
            group: 9,
            follow,
            ..frame::MarksGet::default()
        })
    };
    for (request, answer) in [
        (subscribe(vec![4]), Body::Done(frame::Done {})),
        (follow(true), Body::MarksPage(frame::MarksPage::default())),
    ] {
        world.session.request(request);
        let mut req = 0;
        world.session.transmit(0, &mut |frame| req = frame.req);
        let answer = Frame::new(req, answer);
        world.session.receive(0, answer, &mut Vec::new());
    }
    world.disconnect();
    world.session.request(subscribe(vec![5]));
    world.session.request(follow(false));
    world.connect();
    while world.transmit() {}
    world.serve(false);
    while world.receive() {}
    while world.transmit() {}
    let output = |wanted: fn(&Body) -> bool| {
        let output = world
            .to_server
            .iter()
            .filter_map(|frame| frame.body.as_ref());
        output.filter(|body| wanted(body)).last().cloned()
    };
    let subscribed = output(|body| matches!(body, Body::PresenceSubscribe(_)));
    assert_eq!(subscribed, Some(subscribe(vec![5])));
    let followed = output(|body| matches!(body, Body::Marks(_)));
    assert_eq!(followed, Some(follow(false)));
}
