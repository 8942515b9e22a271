//! Tests of the order and the flow control of channel events.

use super::*;

const GROUP: u64 = 1 << 63 | 5;
const ME: u64 = 7;

fn event(group_seq: u64) -> frame::Event {
    frame::Event {
        conversation: GROUP,
        group_seq,
        ..frame::Event::default()
    }
}

fn head(group_seq: u64, events: &[u64]) -> frame::GroupHead {
    frame::GroupHead {
        group: GROUP,
        group_seq,
        events: events.iter().copied().map(event).collect(),
        ..frame::GroupHead::default()
    }
}

fn page(events: &[u64], next: i64) -> frame::HistoryPage {
    frame::HistoryPage {
        events: events.iter().copied().map(event).collect(),
        next,
        ..frame::HistoryPage::default()
    }
}

/// The cursor from which a read starts now, if one does. Its ticket is 1.
fn read(channels: &mut Channels) -> Option<u64> {
    let mut from = None;
    channels.read(|get| {
        from = get.from;
        1
    });
    match from? {
        frame::history_get::From::AfterSeq(seq) => Some(seq),
        other => panic!("{other:?}"),
    }
}

fn seqs(items: &[ChannelItem]) -> Vec<u64> {
    let seq = |item: &ChannelItem| match item {
        ChannelItem::Event(it) => Some(it.event.group_seq),
        _ => None,
    };
    items.iter().filter_map(seq).collect()
}

#[test]
fn a_lost_head_is_made_up_by_a_read_and_nothing_comes_twice() {
    let (mut channels, mut out) = (Channels::new(&[(GROUP, 3)].into(), 100), Vec::new());
    channels.head(head(4, &[4]), &mut out);
    assert_eq!(read(&mut channels), None);
    channels.head(head(6, &[6]), &mut out);
    assert_eq!(read(&mut channels), Some(4));
    channels.page(1, ME, page(&[5, 6, 7], 7), &mut out);
    channels.head(head(8, &[7, 8]), &mut out);
    assert_eq!(seqs(&out), [4, 5, 6, 7, 8]);
}

#[test]
fn expired_entries_are_reported_as_a_gap() {
    let (mut channels, mut out) = (Channels::new(&[(GROUP, 3)].into(), 100), Vec::new());
    channels.head(head(9, &[]), &mut out);
    read(&mut channels);
    channels.page(1, ME, page(&[9], 9), &mut out);
    let gap = ChannelItem::Gap {
        group: GROUP,
        next_seq: 9,
    };
    assert_eq!(out, [gap, ChannelItem::event(event(9))]);
}

#[test]
fn a_full_buffer_pauses_the_channel_until_the_application_takes_events() {
    let (mut channels, mut out) = (Channels::new(&[(GROUP, 0)].into(), 2), Vec::new());
    channels.head(head(3, &[1, 2, 3]), &mut out);
    assert_eq!((seqs(&out), read(&mut channels)), (vec![1, 2], None));
    channels.taken(2);
    assert_eq!(read(&mut channels), Some(2));
}
