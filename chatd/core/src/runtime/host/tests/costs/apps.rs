//! Tests the rate limit that all users of an app share.

use super::*;

#[test]
fn all_users_of_an_app_together_pass_no_more_than_its_limit() {
    let mut node = Node::with(4, 1, |_, session| {
        session.apps = AppRateLimiter::new(50).into()
    });
    let [_, ann, cid] = ["bob", "ann", "cid"].map(|name| node.attach(name, 1, None));
    assert_eq!(sent_at_once(&mut node, ann, 1, 80), 80);
    let rest = sent_at_once(&mut node, cid, 1, 80);
    assert!((20..30).contains(&rest), "{rest}");
    assert_eq!(refused(&mut node, cid, rest + 1).0, Code::RateLimited);
}

#[test]
fn who_leaves_before_the_answer_spares_the_app_nothing_and_its_debt_ends_no_session() {
    let mut node = Node::with(4, 1, |_, session| {
        session.apps = AppRateLimiter::new(10).into()
    });
    let [ann, bob] = ["ann", "bob"].map(|name| node.attach(name, 1, None));
    // As far as its session knows, the group may be of the largest size.
    let send = Node::send_of(node.id(), To::Group(1 << 63 | 7), "x");
    node.frame(ann, 1, Body::Send(send));
    node.lose(ann);
    node.text(bob, 1, "bob", "x");
    assert_eq!(refused(&mut node, bob, 1).0, Code::RateLimited);
    let token = "default/bob".into();
    node.frame(bob, 2, Body::Reauth(frame::Reauth { token }));
    assert_eq!(node.wait(bob, 2), Body::Done(frame::Done {}));
}

/// A group is assumed to have 64 members until the answer reports its size.
#[test]
fn an_app_pays_what_a_message_to_a_large_group_has_cost() {
    let (mut node, group) = a_large_group_in_a_small_app();
    let bob = node.attach("bob", 1, None);
    let send = Node::send_of(node.id(), To::Group(group), "x");
    node.frame(bob, 1, Body::Send(send));
    node.wait_sent(bob, 1);
    let ann = node.attach("ann", 1, None);
    node.text(ann, 1, "cid", "x");
    assert_eq!(node.wait_error(ann, 1), Code::RateLimited);
}

/// Bob's, of a thousand: one message to it is more than the app may spend at once.
fn a_large_group_in_a_small_app() -> (Node, u64) {
    let mut node = Node::with(4, 1, |_, session| {
        session.apps = AppRateLimiter::new(15).into()
    });
    let bob = node.attach("bob", 1, None);
    create(&mut node, bob, 1, names("m", 1_000));
    let group = created(&mut node, bob, 1).group;
    node.lose(bob);
    node.run(MAX_OVERDRAFT_MS + 2_000);
    (node, group)
}
