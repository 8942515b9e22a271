//! The table of steps, and what they share. A step picks its actors, makes its requests, checks their
//! answers, and changes the model. It returns `None` before any request if it does not apply.

use chat_proto::{
    error::Code,
    frame::{self, Body},
};

use super::{
    reference::{Kind, Place, Sanction},
    rules::Expected,
    *,
};
use crate::world::driven::Task;

mod accounts;
mod directory;
mod extras;
mod files;
mod groups;
mod import;
mod messages;
mod moderation;
pub(super) mod permissions;
pub(super) mod plans;
mod removal;
mod signals;
mod threads;

type Take = for<'p, 'a> fn(&'p mut Play<'a>) -> Task<'p, Option<()>>;

/// A kind of step.
pub(super) struct Step {
    pub(super) name: &'static str,
    /// How often it is picked, relative to the others.
    pub(super) weight: usize,
    /// Whether it is also taken at level 3.
    pub(super) is_before_upgrade: bool,
    pub(super) take: Take,
}

const fn step(name: &'static str, weight: usize, take: Take) -> Step {
    Step {
        name,
        weight,
        is_before_upgrade: false,
        take,
    }
}

/// A step whose allowed requests have the same results at level 3.
const fn old(name: &'static str, weight: usize, take: Take) -> Step {
    Step {
        is_before_upgrade: true,
        ..step(name, weight, take)
    }
}

pub(super) const SET_PICTURE: &str = "set a picture";

pub(super) static ALL: [Step; 54] = [
    old("send directly", 12, |it| Box::pin(it.send_directly())),
    old("send to a group", 16, |it| Box::pin(it.send_to_group())),
    old("edit", 8, |it| Box::pin(it.edit())),
    old("react", 8, |it| Box::pin(it.react())),
    old("delete", 5, |it| Box::pin(it.delete())),
    old("hide", 3, |it| Box::pin(it.hide())),
    old("mark as seen", 5, |it| Box::pin(it.mark())),
    old("create a group", 2, |it| Box::pin(it.create_any_group())),
    old("add a member", 6, |it| Box::pin(it.add_member())),
    old("remove a member", 3, |it| Box::pin(it.remove_member())),
    step("block", 4, |it| Box::pin(it.block())),
    step("unblock", 2, |it| Box::pin(it.unblock())),
    old("set a profile", 2, |it| Box::pin(it.set_profile())),
    old("upload or delete a file", 3, |it| {
        Box::pin(it.change_files())
    }),
    old("subscribe a phone", 4, |it| Box::pin(it.subscribe())),
    step("revoke a phone", 1, |it| Box::pin(it.revoke_phone())),
    step("type", 3, |it| Box::pin(it.show_typing())),
    step("talk", 3, |it| Box::pin(it.talk())),
    step("signal as the backend", 5, |it| Box::pin(it.signal())),
    step("erase", 5, |it| Box::pin(it.erase())),
    step("finish an erasure", 20, |it| Box::pin(it.finish_erasure())),
    step("name an erased user", 3, |it| {
        Box::pin(it.name_erased_user())
    }),
    step("reuse a name", 15, |it| Box::pin(it.reuse_name())),
    step("change an inherited message", 8, |it| {
        Box::pin(it.change_inherited())
    }),
    step("change the policy", 4, |it| Box::pin(it.change_policy())),
    step("configure a group", 12, |it| Box::pin(it.configure_group())),
    step("join a group", 25, |it| Box::pin(it.join_group())),
    step("change an earlier message", 12, |it| {
        Box::pin(it.change_earlier())
    }),
    step("sanction in a group", 8, |it| {
        Box::pin(it.sanction_in_group())
    }),
    step("mute in the app", 3, |it| Box::pin(it.mute_in_app())),
    step("ban from the app", 2, |it| Box::pin(it.ban_from_app())),
    step("report", 8, |it| Box::pin(it.report())),
    step("resolve a report", 2, |it| Box::pin(it.resolve_report())),
    step("edit or delete as the backend", 6, |it| {
        Box::pin(it.moderate())
    }),
    step("delete a group", 3, |it| Box::pin(it.delete_busy_group())),
    step("create by an external id", 12, |it| {
        Box::pin(it.create_external())
    }),
    step("delete by an external id", 16, |it| {
        Box::pin(it.delete_external())
    }),
    step("create a deleted group again", 25, |it| {
        Box::pin(it.create_again())
    }),
    step("set custom data", 3, |it| Box::pin(it.set_custom())),
    step(SET_PICTURE, 60, |it| Box::pin(it.set_picture())),
    step("import a direct message", 14, |it| {
        Box::pin(it.import_directly())
    }),
    step("import a group", 12, |it| Box::pin(it.import_group())),
    step("repeat an import", 8, |it| Box::pin(it.import_again())),
    step("reply in a thread", 28, |it| Box::pin(it.reply())),
    step("mark a thread", 12, |it| Box::pin(it.mark_thread())),
    step("pin", 20, |it| Box::pin(it.pin())),
    step("reply around a block", 8, |it| Box::pin(it.plan_block())),
    old("leave and rejoin", 10, |it| Box::pin(it.plan_rejoin())),
    step("change an import", 3, |it| Box::pin(it.plan_for_import())),
    step("add a hook", 4, |it| Box::pin(it.add_hook())),
    step("expire by size", 4, |it| Box::pin(it.expire_by_size())),
    step("expire by age", 2, |it| Box::pin(it.expire_by_age())),
    step("purge", 1, |it| Box::pin(it.purge())),
    old("wait", 3, |it| Box::pin(it.wait())),
];

/// The request that reads and follows the marks of a group.
pub(super) fn marks(group: u64) -> Body {
    Body::Marks(frame::MarksGet {
        group,
        follow: true,
        ..frame::MarksGet::default()
    })
}

impl Play<'_> {
    fn pick<T: Copy>(&mut self, among: impl IntoIterator<Item = T>) -> Option<T> {
        let among: Vec<_> = among.into_iter().collect();
        (!among.is_empty()).then(|| self.chance.pick(&among))
    }

    /// An account that is not erased and passes a test.
    fn account(&mut self, is_wanted: impl Fn(&Model, Who) -> bool) -> Option<Who> {
        let wanted: Vec<_> = self
            .model
            .active()
            .filter(|it| is_wanted(&self.model, *it))
            .collect();
        self.pick(wanted)
    }

    /// Another account of the same app, and often one that blocks this one.
    fn peer(&mut self, who: Who) -> Option<Who> {
        let blocker = self.account(|model, it| model.blocks(it, who));
        if blocker.is_some() && self.chance.permille(400) {
            return blocker;
        }
        self.account(|model, it| it != who && model.accounts[it].app == model.accounts[who].app)
    }

    /// A group that requests can still name.
    fn any_group(&mut self) -> usize {
        let ids: Vec<_> = self.model.newest_groups().map(|it| it.id).collect();
        self.model.group_of(self.chance.pick(&ids)).unwrap()
    }

    /// Whether this step tries something at random, which is mostly forbidden.
    fn tries_anything(&mut self) -> bool {
        self.model.is_finalized && self.chance.permille(250)
    }

    /// Makes a request at a desk, and returns the answer if the request has taken effect.
    async fn request(&self, who: Who, request: Body, expected: Expected) -> Option<Body> {
        let answer = self.cluster.ask((who, DESK), request).await;
        self.judge(answer, expected)
    }

    fn judge<T>(&self, answer: Result<T, Code>, expected: Expected) -> Option<T> {
        let outcome = answer.as_ref().map(drop).map_err(|it| *it);
        let is_right = match expected {
            Expected::Accepted => answer.is_ok(),
            Expected::Refused => answer.is_err(),
            Expected::Denied(code) => outcome == Err(code),
            Expected::NotFound => outcome == Err(Code::NotFound),
            Expected::Ignored | Expected::Either => true,
        };
        assert!(
            is_right,
            "model: the step '{}' gets {outcome:?}, and not {expected:?}",
            self.step
        );
        self.note(format!("  the answer is {outcome:?}"));
        answer.ok().filter(|_| expected != Expected::Ignored)
    }

    /// Creates the accounts, some files, and a group of each kind.
    pub(super) async fn begin(&mut self) {
        self.register_endpoints().await;
        self.create_accounts().await;
        for who in [0, 1, 4] {
            self.upload(who, 0).await;
        }
        for kind in [
            Kind::Group,
            Kind::Channel,
            Kind::Encrypted,
            Kind::EncryptedDirect,
        ] {
            let owner = self.chance.index(APPS[0].1);
            self.create_group(owner, kind).await;
        }
        let kind = self.chance.pick(&[Kind::Group, Kind::Channel]);
        self.create_group(APPS[0].1, kind).await;
        self.cluster.settle().await;
    }

    /// Waits for the finalization. The desks then begin anew, with all features and all events.
    pub(super) async fn await_upgrade(&mut self) {
        self.cluster
            .await_settings(|it| it.level() == Level::SUPPORTED, |_| {})
            .await;
        self.claim_tokens().await;
        self.backfill().await;
        (self.model.is_finalized, self.model.last_old_step) = (true, self.model.step);
        self.note("the cluster is finalized".into());
        for who in self.model.active() {
            self.cluster.disconnect((who, DESK));
            let mut world = self.cluster.world();
            let desk = world.devices.get((who, DESK));
            (desk.inbox_seq, desk.received) = (0, Vec::new());
        }
    }
}
