//! The read path of SEARCH. Its results must equal a plain filter over the same user's HISTORY.

use chat_proto::{
    frame::{self, Body, content, event::What},
    ids::mix64,
};
use chatd_core::session::search_pager::Pager;

use super::{reference::Secret, *};

/// The words that follow the marker of a text.
pub(super) const TEXTS: [&str; 4] = ["red apple", "Apples, green", "red pineapple", "an apricot"];
const QUERIES: [&str; 5] = ["ap", "ap", "APPLE", "apple red", ""];
/// It is small, so that most searches take several pages.
const LIMIT: u32 = 2;

fn is_match(search: &frame::Search, event: &frame::Event) -> bool {
    let Some(What::Message(message)) = &event.what else {
        return false;
    };
    let text = match message.content.as_ref().map(|it| (&it.kind, &it.extras)) {
        Some((Some(content::Kind::Text(text)), _)) => text.clone(),
        Some((Some(content::Kind::Media(first)), Some(extras))) => {
            format!("{} {}", extras.more_files[0].name, first.caption)
        }
        _ => return false,
    };
    let (text, query) = (text.trim_end().to_lowercase(), search.query.to_lowercase());
    let occurs = |term: &str| {
        text.split([' ', ',', '~'])
            .any(|word| word.starts_with(term))
    };
    query.split([' ', '~']).all(occurs)
        && [0, event.conversation].contains(&search.conversation)
        && [0, event.sender].contains(&search.sender)
}

impl Play<'_> {
    /// A search of all conversations, and one of a single conversation. Some look for any text that was ever
    /// written.
    pub(super) fn searches(&self, who: Who, conversations: &BTreeSet<u64>) -> Vec<frame::Search> {
        let model = &self.model;
        let mut chance = Chance::new(mix64(model.seed << 20 | (model.step << 8 | who) as u64));
        let ids: Vec<_> = conversations.iter().copied().collect();
        let one = (!ids.is_empty()).then(|| chance.pick(&ids));
        let texts = model
            .secrets
            .iter()
            .filter(|it| matches!(it.1, Secret::Text(_)));
        let texts: Vec<_> = texts.map(|it| *it.0).collect();
        let search = |conversation| {
            let query = match !texts.is_empty() && chance.permille(150) {
                true => chance.pick(&texts).to_string(),
                false => chance.pick(&QUERIES).to_owned(),
            };
            let sender = model.accounts[chance.index(APPS[0].1)].id;
            frame::Search {
                sender: if query.is_empty() || chance.permille(100) {
                    sender
                } else {
                    0
                },
                query,
                conversation,
                limit: LIMIT,
                ..frame::Search::default()
            }
        };
        [0].into_iter().chain(one).map(search).collect()
    }

    /// The results of all pages and all logs.
    pub(super) async fn search(&self, who: Who, search: &frame::Search) -> Vec<frame::Event> {
        let (mut found, mut open) = (Vec::new(), vec![bytes::Bytes::new()]);
        let mut is_merged = true;
        while let Some(cursor) = open.pop() {
            let request = Body::Search(frame::Search {
                cursor: cursor.clone(),
                ..search.clone()
            });
            let answer = self.cluster.ask((who, DESK), request).await;
            let Ok(Body::SearchPage(page)) = answer else {
                panic!("model: the search of u{who} gets {answer:?}");
            };
            assert!(
                page.events.len() <= LIMIT as usize && (!page.more || page.next != cursor),
                "model: a search of u{who} passes its limit or never ends, {page:?}"
            );
            is_merged &= Pager::accepts(&page.next);
            found.extend(page.events);
            open.extend(
                page.others
                    .into_iter()
                    .chain(page.more.then_some(page.next)),
            );
        }
        let unedited = found.iter().filter(|it| it.edited_ms == 0);
        assert!(
            search.conversation == 0
                || !is_merged
                || unedited.rev().is_sorted_by_key(|it| it.msg_id),
            "model: {search:?} of u{who} is out of order, {found:?}"
        );
        found
    }
}

/// Compares the results of a search with all events of the user's histories.
pub(super) fn check(
    who: Who,
    search: &frame::Search,
    mut found: Vec<frame::Event>,
    history: &[frame::Event],
) {
    let mut owed: Vec<_> = history
        .iter()
        .filter(|it| is_match(search, it))
        .cloned()
        .collect();
    for events in [&mut found, &mut owed] {
        events.sort_by_key(|it| (it.conversation, it.msg_id));
    }
    assert_eq!(
        found, owed,
        "model: {search:?} of u{who} differs from the history"
    );
}
