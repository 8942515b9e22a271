use super::*;
use crate::shards::caller::backends::SHED_MS;

/// The session of that number.
fn nth(number: u64) -> SessionId {
    SessionId {
        number: u32::try_from(number).unwrap(),
        ..SessionId::default()
    }
}

fn spent(session: u64, user: u64, app: u64, units: u64) -> Spent {
    Spent {
        session: nth(session),
        user: UserId(user),
        app,
        units,
        held_bytes: 0,
        ended: false,
    }
}

fn memory(percent: u64) -> Measured {
    Measured {
        memory_percent: percent,
        ..Measured::default()
    }
}

/// A look at what was measured, and at what was spent since the last one.
fn look(overload: &mut Overload, measured: Measured, all: &[Spent]) -> Vec<Action> {
    let sessions = all.to_vec();
    let spending = Spending { sessions, idle: 0 };
    let wants = overload.measured(&measured);
    overload.act(wants.then_some(&spending))
}

/// Two looks: what is spent between them counts.
fn after_a_look(measured: Measured, all: &[Spent]) -> Vec<Action> {
    let mut overload = Overload::default();
    let begun: Vec<_> = all.iter().map(|of| Spent { units: 0, ..*of }).collect();
    look(&mut overload, measured, &begun);
    look(&mut overload, measured, all)
}

#[test]
fn nothing_is_done_while_nothing_presses() {
    let calm = Measured {
        memory_percent: 74,
        log_percent: 89,
        queue_ms: 249,
    };
    assert_eq!(after_a_look(calm, &[spent(1, 1, 1, 1_000_000)]), []);
}

#[test]
fn memory_first_flushes_then_sheds_then_closes_the_heaviest_and_nobody_new_comes_in() {
    let all = [spent(1, 1, 1, 10), spent(2, 2, 1, 1_000)];
    let heavy = nth(2);
    assert_eq!(after_a_look(memory(75), &all), [Action::Flush]);
    assert_eq!(
        after_a_look(memory(90), &all),
        [Action::Flush, Action::Shed(heavy)]
    );
    let mut overload = Overload::default();
    assert_eq!(
        look(
            &mut overload,
            memory(100),
            &all.map(|of| Spent { units: 0, ..of })
        ),
        [Action::Flush, Action::RefuseNewConnections(true)]
    );
    assert_eq!(
        look(&mut overload, memory(100), &all),
        [Action::Flush, Action::Shed(heavy), Action::Close(heavy)]
    );
    // A little below the bound it stays so; then it ends.
    assert!(!look(&mut overload, memory(96), &all).contains(&Action::RefuseNewConnections(false)));
    assert!(look(&mut overload, memory(94), &all).contains(&Action::RefuseNewConnections(false)));
}

#[test]
fn a_log_near_its_budget_sheds_the_heaviest_and_lets_everybody_in() {
    let log = Measured {
        log_percent: 90,
        ..Measured::default()
    };
    let all = [spent(1, 1, 1, 10), spent(2, 2, 1, 1_000)];
    assert_eq!(after_a_look(log, &all), [Action::Shed(nth(2))]);
}

#[test]
fn an_old_queue_sheds_the_heaviest_and_a_very_old_one_lets_nobody_in() {
    let queue = |queue_ms| Measured {
        queue_ms,
        ..Measured::default()
    };
    let all = [spent(1, 1, 1, 10), spent(2, 2, 1, 1_000)];
    assert_eq!(after_a_look(queue(250), &all), [Action::Shed(nth(2))]);
    let mut overload = Overload::default();
    assert_eq!(
        look(&mut overload, queue(2_000), &all),
        [Action::RefuseNewConnections(true), Action::Shed(nth(2))]
    );
}

/// The cap on memory refused newcomers, and the attacker's session was never shed.
#[test]
fn all_sessions_of_the_heaviest_user_are_shed_and_those_who_spend_little_never_are() {
    // Many who do something, one with four sessions who does most.
    let mut all: Vec<_> = (1..=100).map(|user| spent(user, user, 1, 50)).collect();
    all.extend((0..4).map(|device| spent(200 + device, 200, 1, 5_000)));
    let shed = after_a_look(memory(90), &all);
    let expected = (200..204).map(|session| Action::Shed(nth(session)));
    let expected: Vec<_> = [Action::Flush].into_iter().chain(expected).collect();
    assert_eq!(shed, expected);
}

/// Entries of all nodes' sessions are in the memory of all: who had least to do with it was closed.
#[test]
fn the_local_top_consumer_is_not_closed_for_another_nodes_load() {
    let all = [spent(1, 1, 1, 10), spent(2, 2, 2, 1_000)];
    let looks = |elsewhere: u64| {
        let mut overload = Overload::default();
        let begun = all.map(|of| Spent { units: 0, ..of });
        overload.heard(&[(NodeId(9), 5, 3)]);
        look(&mut overload, memory(80), &begun);
        // It says so a little later.
        for _ in 1..PEER_REPORT_CHECKS {
            let actions = look(&mut overload, memory(100), &all);
            assert!(
                !actions
                    .iter()
                    .any(|action| matches!(action, Action::Close(_)))
            );
        }
        overload.heard(&[(NodeId(9), 5 + elsewhere, 3)]);
        look(&mut overload, memory(100), &all)
    };
    let heavy = nth(2);
    assert_eq!(
        looks(0),
        [Action::Flush, Action::Shed(heavy), Action::Close(heavy)]
    );
    assert_eq!(looks(100_000), [Action::Flush]);
}

/// Beside many idle sessions, every user who does anything stands out.
#[test]
fn a_backend_is_shed_instead_of_another_apps_users_at_whichever_nodes_it_calls() {
    let users = Vec::from_iter((2..12).map(|it| spent(it, it, 2, 100)));
    let shed = |here: u64, elsewhere: [u64; 2]| {
        let mut overload = Overload::default();
        let others =
            |factor| [0, 1].map(|at| (NodeId(8 + at as u64), elsewhere[at] * factor, 5_000));
        overload.heard(&others(0));
        overload.heard(&others(1));
        let slow = Measured {
            queue_ms: 300,
            ..Measured::default()
        };
        look(
            &mut overload,
            slow,
            &[&users[..], &[spent(1, 1, 1, here)]].concat(),
        )
    };
    assert_eq!(shed(50_000, [50_000; 2]), [Action::Shed(nth(1))]);
    assert_eq!(shed(0, [50_000, 0]), []);
}

/// All that it had ever spent counted as new, and for minutes nobody here stood out.
#[test]
fn a_node_that_reconnects_has_spent_nothing_meanwhile() {
    let mut overload = Overload::default();
    let day = 1_000_000_000_000;
    overload.heard(&[(NodeId(9), day, 3)]);
    overload.heard(&[]);
    overload.heard(&[(NodeId(9), day + 10, 3)]);
    let all = [spent(1, 1, 1, 10), spent(2, 2, 1, 1_000)];
    look(
        &mut overload,
        memory(90),
        &all.map(|of| Spent { units: 0, ..of }),
    );
    assert!(look(&mut overload, memory(90), &all).contains(&Action::Shed(nth(2))));
}

#[test]
fn what_was_spent_before_the_pressure_is_no_reason_to_be_shed() {
    let mut overload = Overload::default();
    let old = [spent(1, 1, 1, 1_000_000), spent(2, 2, 1, 0)];
    for _ in 0..=REMEMBERED {
        assert_eq!(look(&mut overload, memory(50), &old), []);
    }
    let now = [spent(1, 1, 1, 0), spent(2, 2, 1, 500)];
    assert_eq!(
        look(&mut overload, memory(90), &now),
        [Action::Flush, Action::Shed(nth(2))]
    );
}

/// Who was shed spent nothing at the next look: then the others were the heaviest, and were shed
/// and closed in their turn.
#[test]
fn who_is_shed_stays_the_heaviest_and_bystanders_are_never_shed_nor_closed() {
    for percent in [95, 100] {
        let mut overload = Overload::default();
        let mut all: Vec<_> = (1..=100).map(|user| spent(user, user, 1, 0)).collect();
        all.push(spent(200, 200, 1, 0));
        let (mut shed_for, mut sheds, mut closed) = (0, 0, 0);
        for number in 0..400 {
            for (user, of) in all.iter_mut().enumerate() {
                // Bystanders do a little, some more than others.
                if of.user == UserId(200) {
                    of.units = if shed_for == 0 { 5_000 } else { 0 };
                } else {
                    of.units = 40 + 20 * ((user + number) as u64 % 2);
                }
            }
            shed_for = u32::saturating_sub(shed_for, 1);
            for action in look(&mut overload, memory(percent), &all) {
                match action {
                    Action::Shed(session) => {
                        assert_eq!(session, nth(200), "look {number}");
                        shed_for = SHED_MS / u32::try_from(LOOK_MS).unwrap();
                        sheds += 1;
                    }
                    Action::Close(session) => {
                        assert_eq!(session, nth(200), "look {number}");
                        all.retain(|of| of.session != session);
                        closed += 1;
                    }
                    _ => {}
                }
            }
        }
        let expected = if percent == 100 { (1, 1) } else { (0, 100) };
        assert!(
            closed == expected.0 && sheds >= expected.1,
            "{closed} {sheds}"
        );
    }
}

/// Each had made a group of a thousand, and was gone before anybody looked.
#[test]
fn others_are_not_closed_for_a_top_consumer_that_has_left() {
    let mut overload = Overload::default();
    for round in 0..20 {
        // One of them chats more than the others.
        let units = |user| if user == 1 { 5_000 } else { 500 };
        let bystanders = (1..=12).map(|user| spent(user, user, 1, units(user)));
        let runs = (0..50).map(|user| Spent {
            ended: true,
            ..spent(1_000 * round + user, 100 + user, 1, 100_000)
        });
        let all: Vec<_> = bystanders.chain(runs).collect();
        let acts = look(&mut overload, memory(100), &all);
        let closes = |action: &Action| matches!(action, Action::Close(_) | Action::Shed(_));
        assert!(!acts.iter().any(closes), "{acts:?}");
    }
}

/// Silent sessions held nearly all memory, and who sent messages was shed for it.
#[test]
fn who_does_not_read_is_closed_and_not_who_does_something() {
    let mut all: Vec<_> = (1..=20).map(|user| spent(user, user, 1, 500)).collect();
    all.push(Spent {
        held_bytes: 200 << 20,
        ..spent(30, 30, 1, 0)
    });
    let shed = after_a_look(memory(100), &all);
    let sessions = shed.iter().filter_map(|action| match action {
        Action::Shed(session) | Action::Close(session) => Some(u64::from(session.number)),
        _ => None,
    });
    let sessions: Vec<_> = sessions.collect();
    assert!(
        sessions.contains(&30) && sessions.iter().all(|of| *of == 30),
        "{shed:?}"
    );
}

#[test]
fn where_all_do_the_same_nobody_is_shed_and_one_alone_is() {
    let all: Vec<_> = (1..=20).map(|user| spent(user, user, 1, 900)).collect();
    assert_eq!(after_a_look(memory(90), &all), [Action::Flush]);
    let alone = after_a_look(memory(90), &all[..1]);
    assert_eq!(alone, [Action::Flush, Action::Shed(nth(1))]);
}

#[test]
fn a_few_who_do_the_same_stand_out_among_many_who_are_idle() {
    let mut overload = Overload::default();
    let sessions = vec![
        spent(1, 1, 1, 900),
        spent(2, 2, 1, 900),
        spent(3, 3, 1, 0),
        spent(4, 4, 1, 900),
    ];
    overload.measured(&memory(90));
    let actions = overload.act(Some(&Spending { sessions, idle: 96 }));
    assert!(actions.contains(&Action::Shed(nth(1))), "{actions:?}");
    assert_eq!(overload.spent(), (2_700, 100));
    assert!(overload.weighs(UserId(1)) && !overload.weighs(UserId(3)));
}

#[test]
fn users_are_closed_one_after_the_other_with_time_to_help() {
    let mut overload = Overload::default();
    let mut all = vec![
        spent(1, 1, 1, 10_000),
        spent(2, 2, 1, 100_000),
        spent(3, 3, 1, 0),
    ];
    let mut closed = Vec::new();
    for number in 0..60 {
        for action in look(&mut overload, memory(120), &all) {
            if let Action::Close(session) = action {
                closed.push((number, u64::from(session.number)));
            }
        }
        if let Some((_, 2)) = closed.last() {
            all[1].units = 0;
        }
    }
    assert!(
        closed.windows(2).all(|two| two[1].0 - two[0].0 >= 20),
        "{closed:?}"
    );
    assert_eq!(closed.first().map(|(_, session)| *session), Some(2));
}

/// An app is held to its share only while something presses, and only beside another.
#[test]
fn of_an_app_above_its_share_users_are_shed_before_a_heavier_one_of_another_app() {
    let mut all: Vec<_> = (1..=10).map(|user| spent(user, user, 1, 900)).collect();
    all.push(spent(50, 50, 2, 1_000));
    let shed = after_a_look(memory(90), &all);
    assert!(shed.contains(&Action::Shed(nth(1))), "{shed:?}");
    assert!(!shed.contains(&Action::Shed(nth(50))), "{shed:?}");
    // Alone the app has no share to be held to.
    all.iter_mut().for_each(|of| of.app = 1);
    assert_eq!(after_a_look(memory(90), &all), [Action::Flush]);
}

/// An app that did nothing made half of the only busy one OVERLOADED, and of two that did the
/// same each was shed in its turn.
#[test]
fn a_busy_app_is_not_shed_because_another_is_idle() {
    let mut all: Vec<_> = (1..=20).map(|user| spent(user, user, 1, 900)).collect();
    all.push(spent(99, 99, 2, 0));
    assert_eq!(after_a_look(memory(90), &all), [Action::Flush]);
    all.push(spent(98, 98, 2, 100));
    assert_eq!(after_a_look(memory(90), &all), [Action::Flush]);
    all.extend((101..=119).map(|user| spent(user, user, 2, 900)));
    assert_eq!(after_a_look(memory(90), &all), [Action::Flush]);
}

/// A pressure that comes and goes found nobody heavy each time it came.
#[test]
fn a_recent_top_consumer_is_shed_when_overload_returns() {
    let mut overload = Overload::default();
    let all = |units| [spent(1, 1, 1, 10), spent(2, 2, 1, units)];
    look(&mut overload, memory(90), &all(0));
    let heavy = Action::Shed(nth(2));
    assert!(look(&mut overload, memory(90), &all(1_000)).contains(&heavy));
    for _ in 0..4 {
        assert_eq!(look(&mut overload, memory(50), &all(0)), []);
    }
    assert!(look(&mut overload, memory(90), &all(0)).contains(&heavy));
}
