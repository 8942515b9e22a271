//! The steps of moderation, the rules that predict what bans, mutes and the hook do to the other steps, and
//! the reads of reports and sanctions. No ban or mute ends by itself, because the clocks jump.

use chat_proto::{
    error::Refusal,
    frame::{content, target::To},
    ids::UserId,
    limits::{Limits, PAGE},
};
use chatd_core::features::erasure::procedure::Cluster as _;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::rpc::verdict::Verdict;
use chatd_core::runtime::dispatch::acting::Actor;
use chatd_core::schema::command::accounts::{Account, AccountChange};
use chatd_core::schema::command::moderation::Resolve;
use chatd_core::schema::command::queues::{Endpoint, WebhookChange};
use chatd_core::schema::command::sanction::SanctionChange;
use chatd_core::schema::rows::directory::List;
use chatd_core::schema::rows::moderation::ReportId;
use chatd_core::schema::settings::subscription::{EventKind, Subscription};

use super::{
    super::reference::{Message, Operation, Report, Secret, Version},
    *,
};
use crate::world::driven::all;

/// The id of the first hook's endpoint.
const FIRST_HOOK: u64 = 200;

fn text_of(marker: Marker) -> frame::Content {
    let kind = Some(content::Kind::Text(marker.to_string()));
    frame::Content { kind, extras: None }
}

/// The answer to a request that something refuses with a code, given the answer that it gets otherwise.
pub(super) fn refused_if(is_refused: bool, code: Code, expected: Expected) -> Expected {
    match expected {
        _ if !is_refused => expected,
        Expected::Accepted => Expected::Denied(code),
        _ => Expected::Refused,
    }
}

impl Model {
    /// The answer to a device's message, edit, reaction or speech, given the answer without a mute.
    pub(super) fn with_mute(&self, who: Who, place: Place, expected: Expected) -> Expected {
        let is_muted = self.has(who, Sanction::AppMute)
            || matches!(place, Place::Group(at) if self.has(who, Sanction::Mute(at)));
        refused_if(is_muted, Code::Muted, expected)
    }

    /// The same for a text outside any group.
    pub(super) fn with_app_mute(&self, who: Who, expected: Expected) -> Expected {
        self.with_mute(who, Place::Direct(who), expected)
    }

    fn expects_report(&self, who: Who, message: &Message) -> Expected {
        let (reporter, author) = (&self.accounts[who], &self.accounts[message.author]);
        let has_had = message.recipients.contains(&who) || message.earlier.contains(&who);
        let (is_deleted, may_be_dropped) = match message.place {
            Place::Direct(_) => (false, false),
            Place::Group(at) => {
                let group = &self.groups[at];
                // The home does not know which messages the reporter's block has dropped.
                let may_be_dropped = group.is_encrypted() && group.known_to.contains(&who);
                (group.is_deleted, may_be_dropped)
            }
        };
        if reporter.app != author.app || is_deleted && !self.is_replaced(message.place) {
            Expected::NotFound
        } else if is_deleted || who == message.author || !has_had && !may_be_dropped {
            Expected::Refused
        } else if message.is_shown(who) {
            Expected::Accepted
        } else {
            Expected::Either
        }
    }
}

impl Play<'_> {
    /// An owner, a member or the backend bans or mutes a user in a group, or lifts that.
    pub(super) async fn sanction_in_group(&mut self) -> Option<()> {
        let (at, owner) = self.managed_group()?;
        let (actor, by_api) = (self.owner_or_member(at, owner)?, self.chance.permille(300));
        let (ban, is_any) = (self.chance.permille(400), self.tries_anything());
        let who = self.account(|model, it| {
            model.accounts[it].app == model.groups[at].app && (it != owner || is_any && !ban)
        })?;
        let sanction = [Sanction::Mute, Sanction::Ban][usize::from(ban)](at);
        let (lift, reason) = self.terms(who, sanction);
        self.note(format!("  by u{actor}, by the server API: {by_api}"));
        let (group, name) = (&self.model.groups[at], self.model.accounts[who].name);
        let to = Some(To::Name(name.to_string()));
        let request = Body::GroupSanction(frame::GroupSanction {
            op_id: self.cluster.id(),
            group: group.id,
            user: Some(frame::Target { to }),
            ban,
            lift,
            duration_seconds: 0,
            reason: reason.to_string(),
        });
        let answer = if by_api {
            self.cluster
                .act(group.app, "@server", request)
                .await
                .unwrap();
            Some(())
        } else {
            let expected = match group.expects_moderation(actor) {
                Expected::Accepted if actor == who => Expected::Denied(Code::InvalidArgument),
                Expected::Accepted if ban => group.expects(actor, group.permissions.remove()),
                expected => expected,
            };
            let terms = self
                .model
                .sanctions
                .get(&(self.model.accounts[who].id, sanction));
            let is_of_backend = terms.is_some_and(|it| it.by_api);
            let expected = refused_if(is_of_backend, Code::NotAllowed, expected);
            let expected = match lift {
                true => expected,
                false => self.model.with_mute(actor, Place::Group(at), expected),
            };
            self.request(actor, request, expected).await.map(drop)
        };
        if answer.is_some() {
            let author = (!by_api).then_some(self.model.accounts[actor].id);
            self.model
                .sanction(who, sanction, (!lift).then_some(reason));
            if let Some(terms) = self
                .model
                .sanctions
                .get_mut(&(self.model.accounts[who].id, sanction))
            {
                (terms.by_api, terms.author) = (by_api, author);
            }
            self.cluster.settle().await;
            // The user tries at once what has been forbidden or allowed.
            let group = &self.model.groups[at];
            if group.members.contains_key(&who) {
                let to = To::Group(group.id);
                self.send(who, Place::Group(at), to, Expected::Accepted)
                    .await;
            } else if ban && !lift {
                self.add(at, owner, who).await;
            }
        }
        Some(())
    }

    /// Whether a step lifts a sanction, and the reason that it gives.
    fn terms(&mut self, who: Who, sanction: Sanction) -> (bool, Marker) {
        let lift = self.model.has(who, sanction) && self.chance.permille(800);
        let reason = self.model.marker(Secret::Reason(who));
        self.note(format!(
            "u{who} gets {sanction:?} for {reason}, lifted: {lift}"
        ));
        (lift, reason)
    }

    async fn sanction_in_app(&self, who: Who, ban: bool, lift: bool, reason: Marker) {
        let of = &self.model.accounts[who];
        let account = Box::new(Account {
            app: of.app.into(),
            user: of.id,
            name: of.name.to_string(),
            change: Some(AccountChange::Sanction(SanctionChange {
                ban,
                lift,
                duration_seconds: 0,
                reason: reason.to_string(),
            })),
        });
        let answer = self.cluster.request(|origin| ToShard {
            shard: self.cluster.home(UserId(of.id).key()),
            epoch: self.cluster.map().epoch,
            request: Request::Account {
                origin,
                account: account.clone(),
            },
        });
        answer.await.unwrap();
    }

    /// Mutes one user at a time in the app, or lifts that, and waits until the user's open session knows it.
    pub(super) async fn mute_in_app(&mut self) -> Option<()> {
        let muted = self.account(|model, it| model.has(it, Sanction::AppMute));
        let who = muted.or(self.account(|_, _| true))?;
        let (lift, reason) = self.terms(who, Sanction::AppMute);
        if muted.is_none() && self.model.hooked.contains(self.model.accounts[who].app) {
            self.mute_during_hook(who, reason).await;
        } else {
            self.sanction_in_app(who, false, lift, reason).await;
        }
        self.model
            .sanction(who, Sanction::AppMute, (!lift).then_some(reason));
        let knows = async || {
            let to_nothing = Body::React(frame::React {
                op_id: self.cluster.id(),
                conversation: self.model.accounts[who].id,
                msg_id: 1,
                emoji: "+1".into(),
                remove: false,
            });
            match (self.cluster.ask((who, DESK), to_nothing).await, lift) {
                (Err(Code::Muted), false) | (Err(Code::NotFound), true) => Ok(()),
                (other, _) => Err(format!("model: u{who} still gets {other:?}")),
            }
        };
        self.cluster.until(20, knows).await;
        Some(())
    }

    /// Mutes a user while the hook holds that user's message, which the hook then allows in vain.
    async fn mute_during_hook(&mut self, who: Who, reason: Marker) {
        self.note("  the hook holds a message meanwhile".into());
        let text = self.model.marker(Secret::Text(usize::MAX));
        let (cluster, desk, id) = (self.cluster, (who, DESK), self.model.accounts[who].id);
        let send = Body::Send(frame::Send {
            client_msg_id: cluster.id(),
            to: Some(frame::Target {
                to: Some(To::User(id)),
            }),
            content: Some(text_of(text)),
            ..frame::Send::default()
        });
        let is_asked = async || match cluster.world().devices.get(desk).held.as_deref() {
            Some([_, ..]) => Ok(()),
            _ => Err(format!("model: the hook is never asked about u{who}")),
        };
        // Unlike a reaction, a request for the floor does not wait behind the message.
        let floor = Body::FloorRequest(frame::FloorRequest::default());
        let knows = async || match cluster.ask(desk, floor.clone()).await {
            Err(Code::Muted) => Ok(()),
            other => Err(format!("model: u{who} still gets {other:?}")),
        };
        cluster.world().devices.get(desk).held = Some(Vec::new());
        let tasks: [Task<'_, ()>; 2] = [
            Box::pin(async {
                self.request(who, send, Expected::Denied(Code::Muted)).await;
            }),
            Box::pin(async {
                cluster.until(10, is_asked).await;
                self.sanction_in_app(who, false, false, reason).await;
                cluster.until(20, knows).await;
                cluster.world().allow_held(desk);
            }),
        ];
        all(tasks).await;
    }

    /// A user is banned from the app, gets a message meanwhile, and returns.
    pub(super) async fn ban_from_app(&mut self) -> Option<()> {
        let who = self.account(|_, _| true)?;
        let (peer, cluster) = (self.peer(who)?, self.cluster);
        let reason = self.model.marker(Secret::Reason(who));
        self.note(format!("u{who} is banned from the app for {reason}"));
        self.sanction_in_app(who, true, false, reason).await;
        self.model.sanction(who, Sanction::AppBan, Some(reason));
        self.list(self.model.accounts[who].app, List::Sanctioned)
            .await;
        for device in [DESK, TABLET] {
            let is_refused = async || match cluster.connect((who, device)).await {
                Err(Code::Banned) => Ok(()),
                other => Err(format!("model: the banned u{who} gets {other:?}")),
            };
            cluster.until(20, is_refused).await;
            cluster.disconnect((who, device));
        }
        let to = To::User(self.model.accounts[who].id);
        self.send(peer, Place::Direct(who), to, Expected::Accepted)
            .await;
        self.sanction_in_app(who, true, true, reason).await;
        self.model.sanction(who, Sanction::AppBan, None);
        Some(())
    }

    fn report_id(&self, at: usize, reporter: Who) -> ReportId {
        let message = &self.model.messages[at];
        ReportId {
            msg_id: message.id,
            reporter: self.model.accounts[reporter].id,
            conversation: self
                .model
                .conversation(reporter, message.author, message.place),
        }
    }

    /// A user reports a message, and its author often deletes or edits it then.
    pub(super) async fn report(&mut self) -> Option<()> {
        let (at, reporter) = self.target(|message, who| who != message.author)?;
        self.report_message(at, reporter).await
    }

    pub(super) async fn report_message(&mut self, at: usize, reporter: Who) -> Option<()> {
        let (message, id) = (
            self.model.messages[at].clone(),
            self.report_id(at, reporter),
        );
        let mut reports = self.model.reports.iter();
        let stored = reports.position(|it| self.report_id(it.at, it.reporter) == id);
        let first = stored.filter(|it| self.model.reports[*it].reporter == reporter);
        let is_repeated = first.is_some();
        let expected = match is_repeated {
            true => Expected::Accepted,
            false => self.model.expects_report(reporter, &message),
        };
        let own = message.in_log(reporter).or(message.copies.get(&reporter));
        let current = message.current_text(reporter);
        let text = own.map(|it| it.text).or(current);
        // If the reporter's copy may have expired, the evidence could be either text.
        // A copy that has missed an edit has no text to report.
        let lacks_text = own.is_some_and(|it| it.owed_text().is_none());
        if lacks_text || text != current && !message.is_shown(reporter) {
            return None;
        }
        let is_certain = self.model.expects_report(reporter, &message) == Expected::Accepted
            && !message.may_lack_webhook;
        if let Some((first, text)) = first.map(|it| &mut self.model.reports[it]).zip(text)
            && first.text != Some(text)
        {
            if first.later.len() == 3 {
                return None;
            }
            first.later.push((text, is_certain && !first.may_lack_text));
        }
        let [reason, invented] =
            [Secret::Reason(reporter), Secret::Text(usize::MAX)].map(|it| self.model.marker(it));
        let is_encrypted =
            matches!(message.place, Place::Group(of) if self.model.groups[of].is_encrypted());
        self.note(format!("u{reporter} reports m{at} for {reason}"));
        let request = Body::Report(frame::Report {
            conversation: id.conversation,
            msg_id: id.msg_id,
            reason: reason.to_string(),
            content: if is_encrypted { text } else { Some(invented) }.map(text_of),
        });
        if self.request(reporter, request, expected).await.is_none() || is_repeated {
            return Some(());
        }
        if let Some(of_erased_account) = stored {
            self.model.reports.remove(of_erased_account);
        }
        let author = self.model.accounts[message.author].id;
        let is_closed =
            (self.erasure.as_ref()).is_some_and(|it| self.model.accounts[it.0].id == author);
        self.model.reports.push(Report {
            author_erasures: self.model.count_erasures(message.author) - usize::from(is_closed),
            at,
            reporter,
            reason,
            text,
            later: Vec::new(),
            may_lack_text: message.may_be_missing && !message.is_shown(reporter)
                || message.may_lack_webhook,
        });
        let operation = match self.chance.below(4) {
            _ if !self.model.is_active(message.author) => return Some(()),
            0 => return Some(()),
            1 => Operation::Edit(self.model.marker(Secret::Text(at))),
            _ => Operation::Delete,
        };
        self.operate(message.author, at, operation).await
    }

    pub(super) async fn resolve_report(&mut self) -> Option<()> {
        let index = self.pick(0..self.model.reports.len())?;
        let Report { at, reporter, .. } = self.model.reports.remove(index);
        self.note(format!("the report of m{at} by u{reporter} is resolved"));
        let (app, id) = (
            self.model.accounts[reporter].app,
            self.report_id(at, reporter),
        );
        let app = Subscription::hash_of(app);
        let call = Call::Resolve(Resolve { app, id });
        self.cluster.service_at_home(id.home(), call).await.unwrap();
        Some(())
    }

    /// The backend edits or deletes a message, whatever its author may do by now.
    pub(super) async fn moderate(&mut self) -> Option<()> {
        let (at, reader) = self.target(|_, _| true)?;
        let message = self.model.messages[at].clone();
        let (author, place) = (message.author, message.place);
        let is_plain = match place {
            Place::Direct(to) if !self.model.is_active(to) || !self.model.is_active(author) => {
                return None;
            }
            Place::Direct(_) => true,
            Place::Group(of) => !self.model.groups[of].is_encrypted(),
        };
        if !message.is_readable(reader) {
            return None;
        }
        let edits = is_plain && self.model.is_active(author) && self.chance.permille(500);
        let actor = if edits { author } else { reader };
        let (op_id, msg_id) = (self.cluster.id(), message.id);
        let conversation = self.model.conversation(actor, author, place);
        let (operation, request) = if edits {
            let marker = self.model.marker(Secret::Text(at));
            let edit = frame::Edit {
                op_id,
                conversation,
                msg_id,
                content: Some(text_of(marker)),
                mentions: Vec::new(),
            };
            (Operation::Edit(marker), Body::Edit(edit))
        } else {
            let delete = frame::Delete {
                op_id,
                conversation,
                msg_id,
                for_everyone: true,
            };
            (Operation::Delete, Body::Delete(delete))
        };
        let account = &self.model.accounts[actor];
        let name = match place {
            Place::Group(_) if !edits => "moderator".to_owned(),
            _ => account.name.to_string(),
        };
        self.note(format!("the backend does {operation:?} to m{at} as {name}"));
        let expected = match message.may_be_missing {
            true => Expected::Either,
            false => Expected::Accepted,
        };
        let answer = self.cluster.act(account.app, &name, request).await;
        // A deletion may find its message expired, but only if nobody can read that any more.
        if self.judge(answer.map_err(|it| it.code), expected).is_some() || !edits {
            self.model.operate(actor, at, &operation);
        }
        Some(())
    }

    /// The backend deletes a group that has messages. A run loses only one group that cannot be created again.
    pub(super) async fn delete_busy_group(&mut self) -> Option<()> {
        let (newest, _) = self.target(|_, _| true)?;
        let mut groups = self.model.groups.iter();
        let has_lost_one = groups.any(|it| it.is_deleted && it.external_id.is_empty());
        match self.model.messages[newest].place {
            Place::Group(at) if !has_lost_one => self.delete_group(at).await,
            _ => None,
        }
    }

    /// Removes two members at a time. An erasure removes its own user, unless the group's id must become free.
    pub(super) async fn delete_group(&mut self, at: usize) -> Option<()> {
        let (model, cluster) = (&self.model, self.cluster);
        let (group, app) = (&model.groups[at], model.groups[at].app);
        let is_removed = |it: &&Who| model.is_active(**it) || !group.external_id.is_empty();
        let members = group.members.keys().filter(is_removed);
        let members: Vec<_> = members.map(|it| model.accounts[*it].id).collect();
        if members.is_empty() {
            return None;
        }
        let id = self.model.groups[at].id;
        if let Some(who) = self.account(|model, it| model.groups[at].known_to.contains(&it)) {
            self.upload(who, id).await;
        }
        self.note(format!("the backend deletes g{at}"));
        let limits = Limits::default();
        let map = cluster.map();
        let actor = Actor::new(app, "@server", &limits, &map, Level::SUPPORTED);
        for some in members.chunks(2) {
            let remove = frame::GroupRemove {
                op_id: cluster.id(),
                group: id,
                members: some.to_vec(),
            };
            let step = |origin| actor.delete_group(&remove, origin, [0; 16]).unwrap();
            cluster.request(step).await.unwrap();
        }
        self.model.delete_group(at);
        self.sweep_files(id).await;
        Some(())
    }

    pub(super) async fn add_hook(&mut self) -> Option<()> {
        let who = self.account(|model, it| !model.hooked.contains(model.accounts[it].app))?;
        let app = self.model.accounts[who].app;
        self.note(format!("{app} gets a hook"));
        self.model.hooked.insert(app);
        self.register_hook(app, self.model.hooked.len()).await;
        Some(())
    }

    /// Creates the endpoint of an app's hook, which is the `nth` one of the cluster.
    pub(in super::super) async fn register_hook(&self, app: &str, nth: usize) {
        let (hooked, cluster) = (&self.model.hooked, self.cluster);
        let endpoint = Endpoint {
            id: FIRST_HOOK + nth as u64,
            app: app.into(),
            name: "hook".into(),
            events: EventKind::BeforeSend.bit(),
            ..Endpoint::default()
        };
        let change = WebhookChange {
            endpoint,
            ..WebhookChange::default()
        };
        cluster
            .service(SYSTEM, Call::Webhook(change))
            .await
            .unwrap();
        let apps = hooked.iter().map(|it| (it.to_string(), false)).collect();
        cluster.world().settings[0].hooks.set(apps);
    }

    /// Chooses the hook's verdict on a device's SEND or EDIT, and returns the answer that results. For a
    /// replacement, the hook gets the content, and the device a text that nobody may see.
    pub(super) fn with_hook(
        &mut self,
        who: Who,
        request: &mut Body,
        expected: Expected,
    ) -> Expected {
        let (Body::Send(frame::Send { content, .. }) | Body::Edit(frame::Edit { content, .. })) =
            request
        else {
            return expected;
        };
        if !self.model.hooked.contains(self.model.accounts[who].app) {
            return expected;
        }
        let is_text = matches!(content.as_ref().unwrap().kind, Some(content::Kind::Text(_)));
        let verdict = match self.chance.below(6) {
            0 => Verdict::Refuse(Refusal::new(Code::Rejected, "no")),
            1 | 2 if is_text => {
                let original = text_of(self.model.marker(Secret::Text(usize::MAX)));
                Verdict::Replace(content.replace(original).unwrap())
            }
            _ => Verdict::Allow,
        };
        let is_rejected = matches!(verdict, Verdict::Refuse(_));
        self.note(format!(
            "  the hook allows it as it is: {}",
            verdict == Verdict::Allow
        ));
        self.cluster.world().devices.get((who, DESK)).verdict = verdict;
        refused_if(is_rejected, Code::Rejected, expected)
    }

    /// Every moderator reads exactly the bans and mutes that hold in the group.
    pub(in super::super) async fn sanctions(&self, at: usize) {
        let (model, group) = (&self.model, &self.model.groups[at]);
        let mut owed = BTreeSet::new();
        for ((id, sanction), terms) in &model.sanctions {
            if [Sanction::Mute(at), Sanction::Ban(at)].contains(sanction) {
                let reason = terms.reason.map(|it| it.to_string()).unwrap_or_default();
                owed.insert((*id, *sanction == Sanction::Ban(at), reason));
            }
        }
        for who in group.owners.iter().filter(|it| model.is_active(**it)) {
            let request = Body::Sanctions(frame::SanctionsGet {
                group: group.id,
                ..frame::SanctionsGet::default()
            });
            let answer = self.cluster.ask((*who, DESK), request).await;
            if group.expects_moderation(*who) != Expected::Accepted {
                assert_eq!(answer, Err(Code::NotAllowed), "model: SANCTIONS of u{who}");
                continue;
            }
            let Ok(Body::SanctionsPage(page)) = answer else {
                panic!("model: SANCTIONS of u{who} gets {answer:?}");
            };
            let seen = page
                .sanctions
                .into_iter()
                .map(|it| (it.user, it.ban, it.reason));
            assert_eq!(
                BTreeSet::from_iter(seen),
                owed,
                "model: the sanctions of g{at}"
            );
        }
    }

    /// A backend reads exactly the unresolved reports of its app, without what erased users have contributed.
    pub(in super::super) async fn reports(&self, app: &str) {
        let (model, cluster) = (&self.model, self.cluster);
        let of_shard = async |shard| {
            let query = Query::Reports {
                app: Subscription::hash_of(app),
                from: ReportId::default(),
                limit: PAGE,
            };
            match cluster.service(shard, Call::Read(query)).await {
                Ok(Reply::Reports(page)) if !page.more => page.items,
                other => panic!("{other:?}"),
            }
        };
        let pages = cluster.everywhere(of_shard).await;
        let mut seen: BTreeMap<_, _> = pages
            .iter()
            .flatten()
            .map(|it| (it.report.id, it))
            .collect();
        let is_own = |it: &&Report| model.accounts[it.reporter].app == app;
        for report in model.reports.iter().filter(is_own) {
            let Some(shown) = seen.remove(&self.report_id(report.at, report.reporter)) else {
                panic!("model: {report:?} is lost");
            };
            let (reporter, author) = (report.reporter, model.messages[report.at].author);
            let parts = [
                (reporter, report.reason),
                (reporter, model.accounts[reporter].name),
            ];
            let kept = parts.into_iter().filter(|it| model.is_active(it.0));
            let mut owed: BTreeSet<_> = kept.map(|it| it.1).collect();
            owed.extend(
                model
                    .keeps_author(report)
                    .then_some(model.accounts[author].name),
            );
            let is_missing = report.may_lack_text && shown.content.is_none();
            if let Some(text) = model.evidence(report).filter(|_| !is_missing) {
                let message = &model.messages[report.at];
                let has_current =
                    shown.current.is_some() || !message.may_be_missing && !message.may_lack_webhook;
                let has = |part: &[frame::Content], text: Marker| {
                    format!("{part:?}").contains(&text.to_string())
                };
                assert!(has(shown.content.as_slice(), text), "model: {shown:?}");
                owed.insert(text);
                let later = report
                    .later
                    .iter()
                    .filter(|it| it.1 || has(&shown.later, it.0));
                owed.extend(later.map(|it| it.0));
                // A blocker's copy loses the text that a later edit has replaced.
                let keeps = |copy: &Version| {
                    let is_shown = |text| has(shown.current.as_slice(), text);
                    copy.owed_text().is_some() || copy.allowed_text().is_some_and(is_shown)
                };
                let is_kept = matches!(message.place, Place::Group(_))
                    || message.copies.get(&reporter).is_some_and(keeps);
                let current = message.current_text(reporter);
                owed.extend(current.filter(|_| has_current && is_kept));
            }
            // The debug form of bytes keeps their letters.
            let markers = Marker::all_in(format!("{shown:?}").as_bytes()).collect();
            assert_eq!(owed, markers, "model: what {report:?} shows");
        }
        assert!(seen.is_empty(), "model: {app} has the reports {seen:?}");
    }
}
