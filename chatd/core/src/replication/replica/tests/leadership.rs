//! Tests elections and leadership transfer.

use super::*;

/// A leader with a full disk would refuse writes that the others can take.
#[test]
fn a_leader_gives_its_place_to_one_that_has_all_of_the_log() {
    let mut group = Group::led_by(1);
    assert!(
        group
            .member(1)
            .replica
            .propose(Bytes::from_static(b"x"))
            .is_some()
    );
    group.settle(&[3]);
    group.member(1).replica.transfer_leadership(true);
    group.settle(&[]);
    let leads = |member: &Member| member.replica.is_leader();
    assert_eq!(group.members.iter().position(leads), Some(1));
}

/// All logs are equal, and the partitioned replica has the highest id.
#[test]
fn a_leader_does_not_give_its_place_to_one_that_is_gone() {
    let mut group = Group::led_by(1);
    for _ in 0..3 * ELECTION_TICKS {
        group.member(1).replica.tick();
        group.take();
        group.on_their_way.retain(|it| it.to() != ReplicaId(3));
        group.settle(&[]);
    }
    group.member(1).replica.transfer_leadership(true);
    group.settle(&[]);
    let leads = |member: &Member| member.replica.is_leader();
    assert_eq!(group.members.iter().position(leads), Some(1));
}

/// A transfer to a replica that has just failed would block proposals for an election timeout.
#[test]
fn leadership_is_not_transferred_to_a_dead_or_declining_replica() {
    for dies in [true, false] {
        let mut group = Group::led_by(2);
        group.member(1).replica.decline(!dies);
        assert!(group.member(2).replica.transfer_to_preferred());
        group.take();
        group
            .on_their_way
            .retain(|it| !dies || it.to() != ReplicaId(1));
        group.settle(&[]);
        let leader = &mut group.member(2).replica;
        assert!(leader.propose(Bytes::from_static(b"x")).is_some());
        assert_eq!(leader.counts().transfers, 0);
    }
}

/// A restarted replica has the whole log at once, but serves only after applying it.
#[test]
fn leadership_does_not_return_to_a_replica_with_a_long_log_to_apply() {
    let mut group = Group::led_by(2);
    for _ in 0..UNAPPLIED_ENTRIES {
        group.member(2).replica.propose(Bytes::from_static(b"x"));
        group.settle(&[]);
    }
    for (applied, leads) in [(0, false), (1, true)] {
        group.member(1).replica.applied(applied);
        (0..HEARTBEAT_TICKS).for_each(|_| group.member(2).replica.tick());
        group.settle(&[]);
        group.member(2).replica.transfer_to_preferred();
        group.settle(&[]);
        assert_eq!(group.members[0].replica.is_leader(), leads);
    }
    let counts = [0, 1, 2].map(|at| group.members[at].replica.counts());
    assert_eq!(
        counts.map(|it| (it.elections, it.transfers)),
        [(1, 0), (1, 1), (0, 0)]
    );
}

/// A transfer to a node that is shutting down would make clients wait twice.
#[test]
fn leadership_went_back_to_a_node_that_ends() {
    let mut group = Group::led_by(2);
    let mut gives_back = |declines| {
        group.member(1).replica.decline(declines);
        for _ in 0..=HEARTBEAT_TICKS {
            group.member(2).replica.tick();
            group.settle(&[]);
        }
        group.member(2).replica.transfer_to_preferred()
    };
    assert!(!gives_back(true));
    assert!(gives_back(false));
}

/// All clients would wait while it fetches the rest.
#[test]
fn leadership_is_not_given_back_to_a_replica_that_lacks_entries() {
    let mut group = Group::led_by(2);
    let proposed = group.member(2).replica.propose(Bytes::from_static(b"x"));
    group.take();
    assert!(proposed.is_some() && !group.member(2).replica.transfer_to_preferred());
    group.settle(&[]);
    assert!(group.member(2).replica.transfer_to_preferred());
}

/// Otherwise replicas with full disks would pass the leadership around for ever.
#[test]
fn only_a_replica_that_ends_gives_leadership_to_one_that_declines_it() {
    let mut group = Group::led_by(2);
    for id in 1..=MEMBERS {
        group.member(id).replica.decline(true);
    }
    for _ in 0..=HEARTBEAT_TICKS {
        group.member(2).replica.tick();
        group.settle(&[]);
    }
    assert!(!group.member(2).replica.transfer_leadership(false));
    assert!(group.member(2).replica.transfer_leadership(true));
}

/// Without the failure report, the followers would refuse each other's votes for an election timeout.
#[test]
fn when_a_leaders_process_is_gone_another_one_leads_at_once() {
    let mut group = Group::led_by(1);
    for id in [2, 3] {
        group.member(id).replica.mark_voter_down(ReplicaId(1));
    }
    for _ in 0..=election::TICKS_APART {
        (2..=3).for_each(|id| group.member(id).replica.tick());
        group.settle(&[]);
    }
    let mut others = group.members[1..].iter();
    assert!(others.any(|member| member.replica.is_leader()));
}

/// The other follower lacks an entry and cannot win, so the successor must campaign again.
#[test]
fn a_successor_asked_once_before_the_other_knew_that_the_leader_is_gone() {
    let mut group = Group::led_by(2);
    group.member(1).replica.mark_voter_down(ReplicaId(2));
    for _ in 0..2 * election::TICKS_APART {
        assert!(!group.members[0].replica.is_leader());
        group.member(1).replica.tick();
        group.settle(&[]);
        group.member(3).replica.mark_voter_down(ReplicaId(2));
    }
    assert!(group.members[0].replica.is_leader());
}

#[test]
fn a_leader_that_ends_is_succeeded_even_if_all_others_decline() {
    let mut group = Group::led_by(2);
    (1..=MEMBERS).for_each(|id| group.member(id).replica.decline(true));
    assert!(group.member(2).replica.transfer_leadership(true));
    group.settle(&[]);
    assert!(group.member(3).replica.is_leader());
}

/// A replica that returns late may lack much of the log, and nothing is proposed during a transfer.
#[test]
fn a_successor_that_answers_after_an_election_timeout_does_not_take_over() {
    for (silent_ticks, takes_over) in [(HEARTBEAT_TICKS, true), (ELECTION_TICKS + 1, false)] {
        let mut group = Group::led_by(2);
        assert!(group.member(2).replica.transfer_to_preferred());
        for tick in 0..silent_ticks + HEARTBEAT_TICKS {
            group.member(2).replica.tick();
            group.take();
            group
                .on_their_way
                .retain(|it| tick >= silent_ticks || it.to() != ReplicaId(1));
            group.settle(&[]);
        }
        assert_eq!(group.member(1).replica.is_leader(), takes_over);
    }
}

#[test]
fn a_transfer_ends_with_the_process_of_the_successor_and_the_next_goes_to_another() {
    let mut group = Group::led_by(2);
    assert!(group.member(2).replica.transfer_leadership(true));
    for _ in 0..10 {
        group.take();
        group.on_their_way.retain(|it| !it.hands_over());
        group.deliver();
    }
    let leader = &mut group.member(2).replica;
    assert!(leader.is_transferring_leadership());
    leader.mark_voter_down(ReplicaId(3));
    assert!(!leader.is_transferring_leadership() && leader.transfer_leadership(true));
    group.settle(&[]);
    assert!(group.member(1).replica.is_leader());
}

/// Two simultaneous campaigns split the vote, and cost an election timeout.
#[test]
fn the_second_in_the_succession_gives_the_first_its_time() {
    let mut group = Group::led_by(2);
    group.member(3).replica.mark_voter_down(ReplicaId(2));
    for tick in 0..=election::TICKS_APART {
        group.member(3).replica.tick();
        group.take();
        assert_eq!(group.on_their_way.is_empty(), tick < election::TICKS_APART);
    }
}

/// An offered snapshot pins its files.
#[test]
fn who_is_gone_is_offered_no_segments() {
    let mut group = Group::led_by(2);
    let leader = &mut group.member(2).replica;
    let first = leader.store().first_position();
    leader.raft.raft.mut_prs().get_mut(3).unwrap().next_idx = first - 1;
    leader.mark_voter_down(ReplicaId(3));
    assert_eq!(leader.behind(), []);
}

#[test]
fn a_leader_that_ends_is_succeeded_by_one_that_does_not_decline_if_there_is_one() {
    let mut group = Group::led_by(2);
    group.member(3).replica.decline(true);
    (0..HEARTBEAT_TICKS).for_each(|_| group.member(2).replica.tick());
    group.settle(&[]);
    assert!(group.member(2).replica.transfer_leadership(true));
    group.settle(&[]);
    assert!(group.member(1).replica.is_leader());
}

/// Raft would refuse proposals until the transfer times out.
#[test]
fn leadership_is_not_handed_to_a_replica_that_needs_a_snapshot() {
    let mut group = Group::led_by(1);
    group.member(2).replica.decline(true);
    (0..HEARTBEAT_TICKS).for_each(|_| group.member(1).replica.tick());
    group.settle(&[]);
    let leader = &mut group.member(1).replica;
    assert!(leader.transfer_leadership(false));
    let first = leader.store().first_position();
    leader.raft.raft.mut_prs().get_mut(3).unwrap().next_idx = first - 1;
    assert!(!leader.transfer_leadership(false));
    assert!(!leader.leadership.answered(&mut leader.raft, ReplicaId(3)));
}
