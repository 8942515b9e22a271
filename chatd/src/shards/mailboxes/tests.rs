use chat_proto::{
    body::{self, Body},
    event::{Event, Header, Kind},
    frame,
    ids::{ConversationId, MsgId, UserId},
};
use chatd_core::access::visible::VisibleEvents;

use super::mailbox::{STUCK, TYPING_BEHIND};
use super::*;

fn events(content_bytes: usize) -> ToSession {
    let stored = body::seal(0, [0; 16], &vec![7; content_bytes]);
    let body: Body = body::open(&stored).unwrap();
    let header = Header {
        kind: Kind::Message,
        flags: 0,
        msg_id: MsgId(1),
        conversation: ConversationId(1),
        sender: UserId(1),
        group_seq: 0,
        sender_name: "a".into(),
    };
    ToSession::Events(VisibleEvents::unchecked(vec![Event {
        inbox_seq: 1,
        header,
        body,
    }]))
}

fn sessions(session_bytes: usize, total_bytes: usize) -> Arc<Sessions> {
    Arc::new(Sessions::new(
        NodeId(1),
        Bounds {
            session_messages: 8,
            session_bytes,
            total_bytes,
        },
    ))
}

#[test]
fn messages_come_out_in_order_and_an_empty_mailbox_holds_no_memory() {
    let sessions = sessions(1 << 20, 1 << 20);
    let registration = sessions.open();
    let mailbox = registration.mailbox();
    assert!(sessions.send(mailbox.session(), ToSession::Replaced));
    assert!(sessions.send(mailbox.session(), events(10)));
    assert!(sessions.queued_bytes() > 0);
    assert_eq!(mailbox.take(), Some(ToSession::Replaced));
    assert_eq!(mailbox.take(), Some(events(10)));
    assert_eq!(mailbox.take(), None);
    assert_eq!(sessions.queued_bytes(), 0);
    assert_eq!(lock(&mailbox.queue).messages.capacity(), 0);
}

#[test]
fn a_session_that_does_not_take_is_cut_at_each_bound_and_frees_what_it_held() {
    for (session_bytes, total_bytes, each) in [
        (1 << 30, 1 << 30, 1),
        (100_000, 1 << 30, 40_000),
        (1 << 30, 100_000, 40_000),
    ] {
        let sessions = sessions(session_bytes, total_bytes);
        let registration = sessions.open();
        let session = registration.mailbox().session();
        let taken = (0..100)
            .take_while(|_| sessions.send(session, events(each)))
            .count();
        assert!(
            (1..=8).contains(&taken),
            "{taken} messages before the bound"
        );
        assert!(registration.mailbox().take_signals().has(Signal::Overflow));
        assert_eq!(registration.mailbox().take(), None);
        assert_eq!(sessions.queued_bytes(), 0);
        assert!(!sessions.send(session, ToSession::Replaced), "it is going");
    }
}

#[test]
fn when_all_mailboxes_are_full_a_small_one_still_takes_its_share() {
    let sessions = sessions(1 << 20, 100_000);
    let (greedy, modest) = (sessions.open(), sessions.open());
    assert!(
        sessions.send(greedy.mailbox().session(), events(99_000))
            || greedy.mailbox().take_signals().has(Signal::Overflow)
    );
    assert!(sessions.send(modest.mailbox().session(), events(1_000)));
}

#[test]
fn nobody_is_closed_while_all_mailboxes_together_have_room() {
    let sessions = sessions(1 << 20, 1 << 20);
    let holders: Vec<_> = (0..40).map(|_| sessions.open()).collect();
    for holder in &holders {
        assert!(sessions.send(holder.mailbox().session(), events(20_000)));
    }
    assert_eq!(closed(&holders), 0);
}

/// Who did not read filled all mailboxes, and whoever got more than 64 KiB was closed for it.
#[test]
fn when_all_mailboxes_are_full_the_largest_goes_and_not_who_gets_something() {
    let sessions = sessions(1 << 20, 4 << 20);
    let holders: Vec<_> = (0..5).map(|_| sessions.open()).collect();
    for holder in &holders {
        assert!(sessions.send(holder.mailbox().session(), events(800_000)));
    }
    let phone = sessions.open();
    for _ in 0..5 {
        assert!(sessions.send(phone.mailbox().session(), events(40_000)));
    }
    assert!(!phone.mailbox().take_signals().has(Signal::Overflow));
    assert_eq!(closed(&holders), 1);
    assert!(sessions.queued_bytes() < 4 << 20);
}

/// Many who held a little less than a fair share each were never closed, and others were.
#[test]
fn of_many_small_mailboxes_those_of_the_user_with_most_go() {
    let sessions = sessions(1 << 20, 4 << 20);
    let holders: Vec<_> = (0..100).map(|_| sessions.open()).collect();
    for (number, holder) in holders.iter().enumerate() {
        let user = UserId(1 + number as u64 / 20);
        holder.mailbox().note_user(user, "default");
        assert!(sessions.send(holder.mailbox().session(), events(41_000)));
    }
    let phone = sessions.open();
    phone.mailbox().note_user(UserId(77), "default");
    for _ in 0..4 {
        assert!(sessions.send(phone.mailbox().session(), events(60_000)));
    }
    assert_eq!(closed(&holders), 20);
}

/// Three hundred who read nothing held a little each, and a phone on a slow line that read all
/// the time was closed for what it had still to take.
#[test]
fn clients_that_read_nothing_are_closed_before_slow_readers() {
    let sessions = sessions(1 << 20, 4 << 20);
    let silent: Vec<_> = (0..40).map(|_| sessions.open()).collect();
    for one in &silent {
        assert!(sessions.send(one.mailbox().session(), events(90_000)));
        lock(&one.mailbox().queue).moved = Instant::now().checked_sub(STUCK);
    }
    let phone = sessions.open();
    for _ in 0..5 {
        sessions.send(phone.mailbox().session(), events(100_000));
        if phone.mailbox().waits(Instant::now()).0 > 200_000 {
            phone.mailbox().take().unwrap();
        }
    }
    assert!(!phone.mailbox().take_signals().has(Signal::Overflow));
    assert!(sessions.queued_bytes() <= 4 << 20);
}

/// Only mailboxes above 64 KiB counted: ten thousand just below held two and a half times the
/// bound of all.
#[test]
fn mailboxes_below_a_fair_share_are_bounded_too() {
    let sessions = sessions(1 << 20, 4 << 20);
    let all: Vec<_> = (0..100).map(|_| sessions.open()).collect();
    for one in &all {
        assert!(sessions.send(one.mailbox().session(), events(60_000)));
        assert!(sessions.queued_bytes() <= 4 << 20);
    }
}

#[test]
fn a_dropped_session_is_unknown_and_returns_its_bytes() {
    let sessions = sessions(1 << 20, 1 << 20);
    let registration = sessions.open();
    let session = registration.mailbox().session();
    assert!(sessions.send(session, events(1_000)));
    drop(registration);
    assert!(!sessions.send(session, ToSession::Replaced));
    assert_eq!((sessions.len(), sessions.queued_bytes()), (0, 0));
}

#[test]
fn a_signal_reaches_every_session_once() {
    let sessions = sessions(1 << 20, 1 << 20);
    let all: Vec<_> = (0..100).map(|_| sessions.open()).collect();
    sessions.signal_all(Signal::Drain);
    for registration in &all {
        let signals = registration.mailbox().take_signals();
        assert!(signals.has(Signal::Drain) && !signals.has(Signal::Stop));
        assert!(!registration.mailbox().take_signals().any());
    }
}

#[test]
fn a_message_that_ends_the_session_is_signalled() {
    let sessions = sessions(1 << 20, 1 << 20);
    let registration = sessions.open();
    let mailbox = registration.mailbox();
    sessions.send(mailbox.session(), events(10));
    assert!(!mailbox.take_signals().has(Signal::Ending));
    sessions.send(mailbox.session(), ToSession::Replaced);
    assert!(mailbox.take_signals().has(Signal::Ending));
}

/// Pages that QUIC clients did not take were counted nowhere: whoever chatted had most, and was
/// closed for them.
#[test]
fn what_a_transport_keeps_for_a_client_counts_as_the_clients() {
    let sessions = sessions(1 << 20, 1 << 20);
    let (hoarder, chatter) = (sessions.open(), sessions.open());
    let user = |registration: &Registration, user| {
        registration.mailbox().note_user(UserId(user), "default");
    };
    user(&hoarder, 1);
    user(&chatter, 2);
    hoarder.mailbox().note_held(1_000_000);
    assert_eq!(sessions.queued_bytes(), 1_000_000);
    let held = |of| {
        let all = sessions.take_spending(|_| true).sessions;
        all.iter()
            .find(|spent| spent.user == UserId(of))
            .unwrap()
            .held_bytes
    };
    assert_eq!((held(1), held(2)), (1_000_000, 0));
    assert!(sessions.send(chatter.mailbox().session(), events(100_000)));
    assert!(hoarder.mailbox().take_signals().has(Signal::Overflow));
    assert!(!chatter.mailbox().take_signals().has(Signal::Overflow));
    assert!(
        sessions.queued_bytes() < 110_000,
        "it goes with its connection"
    );
}

/// Four tables of all sessions were made anew every two seconds: 700 bytes for each idle one.
#[test]
fn idle_sessions_are_not_weighed_one_by_one() {
    let sessions = sessions(1 << 20, 1 << 20);
    let all = [1, 2, 3, 4].map(|user| {
        let registration = sessions.open();
        registration.mailbox().note_user(UserId(user), "default");
        registration
    });
    let look = || {
        let spending = sessions.take_spending(|user| user == UserId(3));
        let named = spending.sessions.iter().map(|it| (it.user.0, it.units));
        (named.collect::<BTreeSet<_>>(), spending.idle)
    };
    all[0].mailbox().note_spent(500);
    all[1].mailbox().note_held(9);
    assert_eq!(look(), ([(1, 500), (2, 0), (3, 0)].into(), 1));
    assert_eq!(look(), ([(2, 0), (3, 0)].into(), 2), "spent long ago");
    all[0].mailbox().note_spent(600);
    drop(all);
    assert!(look().0.contains(&(1, 100)));
}

/// A support desk with thousands of conversations was closed whenever it resumed.
#[test]
fn all_marks_that_may_come_at_once_have_room_in_a_mailbox() {
    let sessions = Arc::new(Sessions::new(NodeId(1), Bounds::default()));
    let desk = sessions.open();
    let page = vec![frame::Receipt::default(); 256];
    let pages = 100_000 / chatd_core::rpc::cost::marks_caught_up(page.len()) + 1;
    for _ in 0..pages {
        let receipts = ToSession::Receipts(page.clone());
        assert!(sessions.send(desk.mailbox().session(), receipts));
    }
}

/// Something small for who left its pages to the transport made a reader of it, and slow phones
/// were closed first.
#[test]
fn who_is_told_something_does_not_read_by_that() {
    let sessions = sessions(1 << 20, 1 << 20);
    let (hoarder, phone) = (sessions.open(), sessions.open());
    hoarder.mailbox().note_held(450_000);
    assert!(sessions.send(hoarder.mailbox().session(), events(10)));
    phone.mailbox().note_held(550_000);
    phone.mailbox().note_read();
    assert!(sessions.send(phone.mailbox().session(), events(100_000)));
    assert!(hoarder.mailbox().take_signals().has(Signal::Overflow));
    assert!(!phone.mailbox().take_signals().has(Signal::Overflow));
}

#[test]
fn who_is_behind_is_not_closed_by_people_who_type() {
    let sessions = Arc::new(Sessions::new(NodeId(1), Bounds::default()));
    let phone = sessions.open();
    for _ in 0..10_000 {
        let typing = ToSession::Signal(frame::Body::Typing(frame::Typing::default()));
        assert!(sessions.send(phone.mailbox().session(), typing));
    }
    assert!(sessions.send(phone.mailbox().session(), events(10)));
    assert_eq!(
        lock(&phone.mailbox().queue).messages.len(),
        TYPING_BEHIND + 1
    );
}

/// Its connection passes on what comes, and the transport keeps it.
#[test]
fn who_leaves_it_to_the_transport_does_not_read_by_that() {
    let sessions = sessions(1 << 20, 1 << 20);
    let (hoarder, phone) = (sessions.open(), sessions.open());
    hoarder.mailbox().note_held(450_000);
    for _ in 0..2 {
        assert!(sessions.send(hoarder.mailbox().session(), events(10)));
    }
    hoarder.mailbox().take().unwrap();
    phone.mailbox().note_held(550_000);
    phone.mailbox().note_read();
    assert!(sessions.send(phone.mailbox().session(), events(100_000)));
    assert!(hoarder.mailbox().take_signals().has(Signal::Overflow));
    assert!(!phone.mailbox().take_signals().has(Signal::Overflow));
}

#[test]
fn who_reads_with_one_device_reads() {
    let sessions = sessions(1 << 20, 1 << 20);
    let devices: Vec<_> = (0..3).map(|_| sessions.open()).collect();
    for device in &devices {
        device.mailbox().note_user(UserId(1), "default");
        device.mailbox().note_held(200_000);
    }
    devices[0].mailbox().note_read();
    let silent = sessions.open();
    silent.mailbox().note_user(UserId(2), "default");
    silent.mailbox().note_held(400_000);
    assert!(sessions.send(devices[0].mailbox().session(), events(100_000)));
    assert!(silent.mailbox().take_signals().has(Signal::Overflow));
    for device in &devices {
        assert!(!device.mailbox().take_signals().has(Signal::Overflow));
    }
}

/// None of them was heavier than the others, so nobody was closed, and newcomers were refused.
#[test]
fn many_connections_with_half_a_frame_each_are_closed() {
    let sessions = sessions(1 << 20, 1 << 20);
    let holders: Vec<_> = (0..10).map(|_| sessions.open()).collect();
    for holder in &holders {
        holder.mailbox().note_arriving(250_000);
    }
    let (phone, idle) = (sessions.open(), sessions.open());
    phone.mailbox().note_arriving(60_000);
    assert!(sessions.arriving_over(2_560_000).is_empty());
    let beyond = sessions.arriving_over(1_000_000);
    assert_eq!(beyond.len(), 7);
    assert!(!beyond.contains(&phone.mailbox().session()));
    assert!(!beyond.contains(&idle.mailbox().session()));
}

#[test]
fn half_a_frame_weighs_for_who_spends_nothing() {
    let sessions = sessions(1 << 20, 1 << 20);
    let holder = sessions.open();
    holder.mailbox().note_user(UserId(1), "default");
    holder.mailbox().note_arriving(250_000);
    let named = sessions.take_spending(|_| false).sessions;
    assert_eq!(named.first().map(|it| it.held_bytes), Some(250_000));
}

/// How many of them were closed for what they left.
fn closed(holders: &[Registration]) -> usize {
    let gone = |holder: &&Registration| holder.mailbox().take_signals().has(Signal::Overflow);
    holders.iter().filter(gone).count()
}
