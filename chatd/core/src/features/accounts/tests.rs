//! Tests of devices, token revocation, profiles and account data.

mod limits;
mod read_only;
mod tokens;

use chat_proto::{
    error::Code,
    frame::{self, Body},
    ids::{SessionId, UserId},
    limits::{ACCOUNT_DATA_VALUE_BYTES, PROFILES_A_REQUEST},
};

use crate::base::level::NodeLevel;
use crate::replication::store::Row;
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::{ask, connect};
use crate::schema::command::accounts::{Account, AccountChange};
use crate::schema::rows::account::is_muted;
use crate::schema::rows::erasure::{Erased, Term, erased_key};

fn revoke(device: u64) -> Body {
    Body::DeviceRevoke(frame::DeviceRevoke { device })
}

fn devices(node: &mut Node, session: SessionId) -> Vec<(u64, String, bool)> {
    let Ok(Body::DevicesPage(page)) = ask(node, session, Body::Devices(frame::DevicesGet {}))
    else {
        panic!("no page of devices");
    };
    let shown = |it: frame::Device| (it.device, it.name, it.current);
    page.devices.into_iter().map(shown).collect()
}

#[test]
fn a_revoked_device_is_closed_and_cannot_return_even_after_a_restart() {
    let mut node = Node::new(4, 1);
    let (kept, lost) = (
        connect(&mut node, "default/ann", 1),
        connect(&mut node, "default/ann", 2),
    );
    let both = [(2, "phone 2".into(), false), (1, "phone 1".into(), true)];
    assert_eq!(devices(&mut node, kept), both);
    let bob = connect(&mut node, "default/bob", 3);
    assert_eq!(ask(&mut node, bob, revoke(2)), Err(Code::NotFound));
    assert_eq!(node.closed(lost), None);

    for _ in 0..2 {
        assert!(ask(&mut node, kept, revoke(2)).is_ok());
        assert_eq!(node.closed(lost), Some(Code::BadToken));
    }
    assert_eq!(devices(&mut node, kept), both[1..]);
    node.crash();
    node.run(200);
    let again = connect(&mut node, "default/ann", 2);
    assert_eq!(node.closed(again), Some(Code::BadToken));
    let namesake = connect(&mut node, "default/bob", 2);
    assert_eq!(node.closed(namesake), None);
}

#[test]
fn a_cutoff_ends_sessions_with_older_tokens_and_refuses_them_at_hello_and_reauth() {
    let mut node = Node::new(4, 1);
    let reauth = |token: &str| {
        Body::Reauth(frame::Reauth {
            token: token.into(),
        })
    };
    let tokens = [
        "default/ann^99",
        "default/ann",
        "default/ann^100",
        "default/ann^99",
    ];
    let [old, undated, new, renewed] =
        [0, 1, 2, 3].map(|at| connect(&mut node, tokens[at], at as u64 + 1));
    assert!(ask(&mut node, renewed, reauth("default/ann^101")).is_ok());
    for unix_ms in [100, 50] {
        let cutoff = Account {
            app: "default".into(),
            user: UserId::of("default", "ann").0,
            name: String::new(),
            change: Some(AccountChange::TokensNotBefore(unix_ms)),
        };
        node.propose(node.shard_of("ann"), cutoff);
    }
    let closed = [old, undated, new, renewed].map(|it| node.closed(it));
    assert_eq!(
        closed,
        [Some(Code::BadToken), Some(Code::BadToken), None, None]
    );

    for token in &tokens[..2] {
        let thief = connect(&mut node, token, 3);
        assert_eq!(node.closed(thief), Some(Code::BadToken));
    }
    assert_eq!(
        node.closed(new),
        None,
        "a refused token replaces no session"
    );
    let later = connect(&mut node, "default/ann^200", 5);
    for session in [new, later] {
        assert_eq!(
            ask(&mut node, session, reauth(tokens[0])),
            Err(Code::BadToken)
        );
    }
}

#[test]
fn a_new_account_has_the_mute_and_the_token_cutoff_of_the_erased_one() {
    let mut node = Node::new(1, 1);
    node.crash_and(|_, store| {
        let (mut store, inbox) = (store.restarted(), UserId::of("default", "ann").key());
        let erased = Erased {
            erasure: 1,
            tokens_not_before_ms: 100,
            mute: Some(Term {
                since_ms: 1,
                until_ms: 0,
            }),
            ..Erased::default()
        };
        let header = prost::Message::encode_to_vec(&erased).into();
        store.overwrite([(erased_key(inbox), Row { header, body: None })]);
        store
    });
    node.run(500);
    let session = connect(&mut node, "default/ann^200", 1);
    assert_eq!(node.closed(session), None);
    let token = "default/ann^99".into();
    assert_eq!(
        ask(&mut node, session, Body::Reauth(frame::Reauth { token })),
        Err(Code::BadToken)
    );
    let profile = Body::ProfileSet(frame::ProfileSet {
        display_name: Some("Ann".into()),
        ..Default::default()
    });
    assert_eq!(ask(&mut node, session, profile), Err(Code::Muted));
}

#[test]
fn profiles_come_from_all_shards_and_never_from_another_app() {
    let mut node = Node::new(8, 1);
    let names: Vec<_> = (0..12).map(|number| format!("user-{number}")).collect();
    let set = |name: &str, url: &str| {
        Body::ProfileSet(frame::ProfileSet {
            display_name: Some(name.to_uppercase()),
            avatar_url: Some(url.into()),
            custom: None,
        })
    };
    for name in &names {
        let session = connect(&mut node, &format!("default/{name}"), 1);
        for _ in 0..2 {
            ask(&mut node, session, set(name, "https://example.com/a.png")).unwrap();
        }
        let script = set("other", "javascript:alert(1)");
        assert_eq!(ask(&mut node, session, script), Err(Code::InvalidArgument));
    }
    connect(&mut node, "other/eve", 1);
    let ann = connect(&mut node, "default/ann", 1);
    let users = vec![
        UserId::of("other", "eve").0,
        UserId::of("default", "nobody").0,
    ];
    let get = Body::Profiles(frame::ProfilesGet { users, names });
    let Ok(Body::ProfilesPage(page)) = ask(&mut node, ann, get) else {
        panic!("no page of profiles");
    };
    assert_eq!(page.profiles.len(), 12);
    for profile in page.profiles {
        assert_eq!(
            (profile.display_name, profile.version),
            (profile.name.to_uppercase(), 1)
        );
    }
    let users = (0..=u64::from(PROFILES_A_REQUEST))
        .map(|it| it + 1)
        .collect();
    let many = Body::Profiles(frame::ProfilesGet {
        users,
        names: Vec::new(),
    });
    assert_eq!(ask(&mut node, ann, many), Err(Code::LimitExceeded));
}

fn set_datum(key: &str, value: &str) -> Body {
    Body::AccountDataSet(frame::AccountDataSet {
        conversation: 7,
        key: key.into(),
        value: value.to_owned().into(),
    })
}

#[test]
fn account_data_reaches_other_devices_live_and_by_version_but_not_old_clients() {
    let mut node = Node::new(4, 1);
    let (phone, laptop) = (
        connect(&mut node, "default/ann", 1),
        connect(&mut node, "default/ann", 2),
    );
    let old = node.attach("ann", 3, None);
    let longest = "x".repeat(ACCOUNT_DATA_VALUE_BYTES);
    for (key, value) in [
        ("draft", &*longest),
        ("muted", "1"),
        ("muted", "1"),
        ("draft", ""),
    ] {
        ask(&mut node, phone, set_datum(key, value)).unwrap();
    }
    let too_long = set_datum("draft", &format!("{longest}x"));
    assert_eq!(ask(&mut node, phone, too_long), Err(Code::LimitExceeded));
    let told = |session| {
        let pages = node.frames(session).filter_map(|frame| match &frame.body {
            Some(Body::AccountDataPage(page)) => Some(page.version),
            _ => None,
        });
        pages.collect::<Vec<_>>()
    };
    assert_eq!((told(laptop), told(old)), (vec![1, 2, 3], vec![]));

    for (since_version, key, value, more) in [(0, "muted", "1", true), (2, "draft", "", false)] {
        let get = Body::AccountData(frame::AccountDataGet {
            since_version,
            limit: 1,
        });
        let Ok(Body::AccountDataPage(page)) = ask(&mut node, laptop, get) else {
            panic!("no page of account data");
        };
        let entry = &page.entries[0];
        assert_eq!(
            (&*entry.key, &*entry.value, page.more),
            (key, value.as_bytes(), more)
        );
        assert_eq!(page.version, entry.version);
    }
    let (store, ann) = (
        node.host.store(node.shard_of("ann")).unwrap(),
        UserId::of("default", "ann"),
    );
    let muted = [7, 8].map(|peer| is_muted(store, ann, UserId(peer).into()).unwrap());
    assert_eq!(muted, [true, false]);
}

#[test]
fn accounts_and_channels_wait_for_the_finalization() {
    let mut node = Node::with(4, 1, |host, _| host.level = NodeLevel::default());
    let ann = connect(&mut node, "default/ann^5", 1);
    let create = Body::GroupCreate(frame::GroupCreate {
        op_id: node.id().0.to_vec().into(),
        name: "news".into(),
        members: Vec::new(),
        channel: true,
        ..Default::default()
    });
    for request in [revoke(1), set_datum("muted", "1"), create] {
        assert_eq!(ask(&mut node, ann, request), Err(Code::Unsupported));
    }
}

#[test]
fn another_app_cannot_change_an_account_by_its_id() {
    let mut node = Node::new(4, 1);
    let ann = connect(&mut node, "default/ann^5", 1);
    for (app, closed) in [("other", None), ("default", Some(Code::BadToken))] {
        let cutoff = Account {
            app: app.into(),
            user: UserId::of("default", "ann").0,
            name: String::new(),
            change: Some(AccountChange::TokensNotBefore(100)),
        };
        node.propose(node.shard_of("ann"), cutoff);
        assert_eq!(node.closed(ann), closed);
    }
}
