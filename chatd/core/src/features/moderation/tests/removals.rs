//! Tests that a removal, and what the backend has decided, cannot be undone by a user.

use super::*;

fn remove(team: &mut Team, who: User) -> Body {
    Body::GroupRemove(frame::GroupRemove {
        op_id: team.node.op_id(),
        group: team.group,
        members: vec![who.id],
    })
}

fn as_backend(team: &mut Team, target: User, ban: bool, duration_seconds: u32) {
    let sanction = frame::GroupSanction {
        op_id: team.node.op_id(),
        group: team.group,
        user: Some(frame::Target {
            to: Some(To::User(target.id)),
        }),
        ban,
        duration_seconds,
        ..Default::default()
    };
    team.node
        .act("server", Body::GroupSanction(sanction))
        .unwrap();
}

#[test]
fn a_removed_member_cannot_join_until_somebody_adds_that_user_again() {
    for channel in [false, true] {
        let team = &mut Team::new(channel);
        let (adm, bob, cid) = (team.adm, team.bob, team.cid);
        team.open(true);
        let (by_admin, by_backend) = (remove(team, bob), remove(team, cid));
        adm.ask(&mut team.node, by_admin).unwrap();
        team.node.act("server", by_backend).unwrap();
        for who in [bob, cid] {
            assert_eq!(team.join(who), Err(Code::NotAllowed));
        }
        team.join(team.sue).unwrap();
        let add = frame::GroupAdd {
            op_id: team.node.op_id(),
            group: team.group,
            members: vec!["bob".into()],
        };
        adm.ask(&mut team.node, Body::GroupAdd(add)).unwrap();
        team.leave(bob);
        team.join(bob).unwrap();
    }
}

#[test]
fn an_owner_cannot_lift_or_shorten_what_the_backend_has_set_until_it_ends() {
    for ban in [false, true] {
        let team = &mut Team::new(false);
        let (ann, bob) = (team.ann, team.bob);
        as_backend(team, bob, ban, 2);
        for change in [lifted(ban), terms(ban, 1)] {
            assert_eq!(in_group(team, ann, bob, change), Err(Code::NotAllowed));
        }
        team.node.run(2_000);
        for change in [terms(ban, 0), lifted(ban)] {
            in_group(team, ann, bob, change).unwrap();
        }
    }
}

#[test]
fn an_owner_changes_a_permission_of_the_backend_only_if_a_user_has_set_it() {
    let team = &mut Team::new(false);
    let post = |allowed: frame::Allowed| GroupPermissions {
        post: allowed.into(),
        ..Default::default()
    };
    let [closed, open] = [frame::Allowed::Backend, frame::Allowed::Members].map(post);
    let as_owner = |team: &mut Team, permissions| {
        let frame = team.configuration(permissions);
        team.ann.ask(&mut team.node, frame).map(drop)
    };
    assert_eq!([closed, open].map(|it| as_owner(team, it)), [Ok(()); 2]);
    team.configure(closed);
    assert_eq!(
        [closed, open].map(|it| as_owner(team, it)),
        [Ok(()), Err(Code::NotAllowed)]
    );
    team.configure(open);
    assert_eq!([closed, open].map(|it| as_owner(team, it)), [Ok(()); 2]);
}
