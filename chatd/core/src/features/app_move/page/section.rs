//! Writes the sections of a page.

use bytes::Bytes;
use chat_proto::ids::{ConversationId, InboxKey, UserId};
use prost::Message as _;

use super::owner::Owner;
use super::records::Recorder;
use super::snapshot::Snapshot;
use crate::access::masks;
use crate::features::app_move::stages::{self, is_carried};
use crate::features::media::rows::{self as media, Referred, Release};
use crate::replication::store::{Key, Range, ReadRows, Row, Unreadable};
use crate::rpc::service::app_move::{Cursor, CutPage};
use crate::schema::command::app_move::{Opening, Section, Stage};
use crate::schema::command::media::{MediaFile, MediaState};
use crate::schema::rows::app_move::{OpenExport, pack};
use crate::schema::rows::keys::{self, Answered, Values as _};
use crate::schema::rows::moderation::Reported;
use crate::schema::rows::{family, group, progress};

/// A section ends with this many rows, or with the row at which it reaches this length. An import applies it at once.
const SECTION_ROWS: usize = 1_024;
const SECTION_BYTES: usize = 128 << 10;

pub(super) fn encode_key(key: &Key) -> Bytes {
    let mut bytes = Vec::new();
    key.write(&mut bytes);
    bytes.into()
}

/// The lowest key above another in its inbox.
fn next_key(key: &Key) -> Key {
    let sub = key.sub();
    if sub.len() < logstore_types::key::MAX_SUB {
        return keys::behind(key);
    }
    match sub.iter().rposition(|it| *it != u8::MAX) {
        Some(at) => Key::new(
            key.inbox,
            key.family,
            &[&sub[..at], &[sub[at] + 1]].concat(),
        ),
        None => Key::first(key.inbox, key.family + 1),
    }
}

pub(super) struct Writer<'a, A, N> {
    all: &'a Snapshot<'a, A>,
    new: &'a N,
    /// The hash of the app.
    app: u64,
    export: OpenExport,
    rows: Vec<u8>,
    pub(super) page: CutPage,
}

impl<'a, A: ReadRows, N: ReadRows> Writer<'a, A, N> {
    pub(super) fn new(all: &'a Snapshot<'a, A>, new: &'a N, app: u64, export: OpenExport) -> Self {
        Self {
            all,
            new,
            app,
            export,
            rows: Vec::new(),
            page: CutPage::default(),
        }
    }

    /// The length of the rows so far.
    pub(super) const fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn finish(mut self, next: Option<Cursor>) -> CutPage {
        (self.page.rows.rows, self.page.next) = (self.rows.into(), next);
        self.page
    }

    /// Writes some reports whose homes are from the cursor's inbox key up to `last`. Returns true after the last one.
    pub(super) fn reports(&mut self, cursor: &mut Cursor, last: u64) -> Result<bool, Unreadable> {
        let (first, to) = stages::bounds(Stage::Reports, self.app, keys::SHARD, false);
        let from = Key::read(&cursor.from).map_or(first, |it| it.max(first));
        let range = Range {
            body_bytes: SECTION_BYTES,
            ..keys::headers(from, to, 16)
        };
        let reports = self.all.range(&range)?;
        cursor.from = reports
            .last()
            .map(|it| encode_key(&next_key(&it.0)))
            .unwrap_or_default();
        for (key, row) in reports {
            let home = keys::decode::<Reported>(&key, &row)?.id.home().0;
            if (cursor.inbox..=last).contains(&home) {
                let start = self.len();
                pack(&key, &self.all.redact(&key, row)?, &mut self.rows);
                *self.page.only_in_rows.entry("reports".into()).or_default() += 1;
                let section = Section {
                    inbox: home,
                    rows: 1,
                    ..Section::default()
                };
                self.close(section, start, (key, key));
            }
        }
        Ok(cursor.from.is_empty())
    }

    fn close(&mut self, mut section: Section, start: usize, (from, to): (Key, Key)) {
        section.bytes = u32::try_from(self.len() - start).unwrap_or(u32::MAX);
        (section.from, section.to) = (encode_key(&from), encode_key(&to));
        self.page.rows.sections.push(section);
    }

    /// Writes one section of a stage, and returns the key at which the next one begins.
    pub(super) fn section(
        &mut self,
        owner: &Owner,
        stage: Stage,
        from: Option<Key>,
    ) -> Result<Option<Key>, Unreadable> {
        let (first, mut to) = stages::bounds(stage, self.app, owner.inbox, owner.group.is_some());
        let replaces = matches!(stage, Stage::State | Stage::Referrers);
        let mut section = Section {
            inbox: owner.inbox.0,
            stage: stage.into(),
            ..Section::default()
        };
        let mut recorder = Recorder::new(self.all, owner)?;
        if stage == Stage::State && from.is_none() {
            section.opening = Some(Box::new(Opening {
                mask: owner.mask,
                position: self.export.position,
                expired_through: self.export.expired_through,
            }));
            recorder.owner(&mut self.page)?;
        }
        // The cursor comes from a client, and must not lead to the rows of another app.
        let (from, start) = (from.map_or(first, |it| it.clamp(first, to)), self.len());
        let range = Range {
            body_bytes: SECTION_BYTES,
            ..keys::headers(from, to, SECTION_ROWS)
        };
        let found = if replaces {
            self.all.range(&range)?
        } else {
            self.new.range(&range)?
        };
        let body_bytes: usize = found
            .iter()
            .filter_map(|it| it.1.body.as_ref())
            .map(Bytes::len)
            .sum();
        let (has_more, count) = (
            found.len() == SECTION_ROWS || body_bytes >= SECTION_BYTES,
            found.len(),
        );
        let mut next = None;
        for (at, (key, row)) in (1..).zip(found) {
            if is_carried(key.family) {
                recorder.row(&key, &row, &mut self.page)?;
                self.row(&key, row, &mut section)?;
            }
            if at == count && has_more || self.len() - start >= SECTION_BYTES {
                (next, to) = (Some(next_key(&key)).filter(|it| *it <= to), key);
                break;
            }
        }
        if replaces || section.rows > 0 {
            self.close(section, start, (from, to));
        }
        Ok(next)
    }

    fn row(&mut self, key: &Key, row: Row, section: &mut Section) -> Result<(), Unreadable> {
        let row = match key.family {
            family::FILE => self.file(key, &row, section)?.then_some(row),
            family::FILE_REFERRER => self.referrer(key, &row)?,
            family::DEDUP if self.has_expired(key, &row)? => None,
            _ => Some(self.all.redact(key, row)?),
        };
        let mut write = |key: &Key, row: Option<Row>| {
            section.rows += u32::from(row.is_some());
            row.inspect(|row| pack(key, row, &mut self.rows));
        };
        write(key, row);
        if key.family == family::CONVERSATION
            && let Some(group) = ConversationId(key.number(0)).group()
        {
            let roster = group::roster_key(group, InboxKey(key.inbox));
            write(&roster, self.all.get(&roster)?);
        }
        Ok(())
    }

    /// Whether a file moves. It lists the file's contents, unless an earlier export has them.
    fn file(&mut self, key: &Key, row: &Row, section: &mut Section) -> Result<bool, Unreadable> {
        let file: MediaFile = keys::decode(key, row)?;
        let state = file.state();
        match state {
            MediaState::Uploading => self.page.uploads += 1,
            MediaState::Deleting => {}
            MediaState::Stored if self.new.has(key)? => self.page.files.push(file),
            MediaState::Stored => section.earlier_files.push(file.id),
        }
        Ok(state == MediaState::Stored)
    }

    /// The row of a referrer, with the position 0 if a sweep has yet to end it. A mere listing is left out.
    fn referrer(&self, key: &Key, row: &Row) -> Result<Option<Row>, Unreadable> {
        let referrer = media::listed_referrer(key);
        if *key != media::referrer_key(&referrer) {
            return Ok(None);
        }
        let mut referred: Referred = keys::decode(key, row)?;
        let release = self
            .all
            .load::<Release>(&media::release_key(referrer.home))?;
        if referrer.sender == 0 && release.is_some_and(|it| referred.position <= it.position)
            || masks::of(self.all).hides(UserId(referred.author), referrer.id)?
        {
            referred.position = 0;
        }
        let header = referred.encode_to_vec().into();
        Ok(Some(Row { header, body: None }))
    }

    /// Whether a row of deduplication no longer counts. It stays on the disk until a merge drops it.
    fn has_expired(&self, key: &Key, row: &Row) -> Result<bool, Unreadable> {
        Ok(self.export.expired_through > 0
            && key.client_ms() < progress::progress(self.all)?.ids_before_ms
            && keys::decode::<Answered>(key, row)?.position <= self.export.expired_through)
    }
}
