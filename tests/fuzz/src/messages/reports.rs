//! The changes in capacity reports, on a catalogue of one pool.

use super::holder::Holder;
use crate::peers::{MEMBER, catalogue_rows, encode};
use crate::{SEPARATOR, parts, tagged};
use consensus_base::time::Monotonic;
use consensus_core::catalogue::{Report, Subscriber, Update};
use cpi::ids::ContentDigest;
use std::collections::BTreeMap;

const NOW: Monotonic = Monotonic(0);

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let [_, status, shapes] = catalogue_rows();
    vec![tagged(b'r', [tagged(0, status), tagged(1, shapes)].join(SEPARATOR))]
}

fn report(sequence: u64, manifest: &[u8], changes: &BTreeMap<usize, &[u8]>) -> Vec<u8> {
    encode(&((1_u64, sequence), 30_000_u64, ContentDigest::of(manifest).0, false, false, changes))
}

fn page(rows: &[&[u8]]) -> Vec<u8> {
    rows.iter().flat_map(|row| [(row.len() as u32).to_be_bytes().as_slice(), *row].concat()).collect()
}

/// Delivers the pages under a report without changes. Returns their manifest and the update.
fn fetch(subscriber: &mut Subscriber, sequence: u64, entry: &[u8], baseline: [&[u8]; 2]) -> (Vec<u8>, Option<Update>) {
    let pages = [page(&[entry]), page(&baseline)];
    let manifest = encode(&pages.each_ref().map(|page| vec![ContentDigest::of(page).0]));
    let response = encode(&(report(sequence, &manifest, &BTreeMap::new()), &manifest, pages.as_slice()));
    subscriber.set_connected(NOW, MEMBER, true);
    let update = subscriber.handle_response(NOW, MEMBER, &response).ok().and_then(|()| subscriber.poll_update());
    (manifest, update)
}

/// Changes give the same listing as a baseline with those rows, and a repeated report gives none. An origin can rank
/// whatever is listed.
pub(super) fn changes(input: &[u8]) -> bool {
    let changes: BTreeMap<usize, &[u8]> =
        parts(input).filter_map(|part| part.split_first()).map(|(at, row)| (usize::from(*at), row)).collect();
    let [entry, status, shapes] = catalogue_rows();
    let (mut subscriber, baseline) = (Subscriber::default(), [status.as_slice(), shapes.as_slice()]);
    let (manifest, _) = fetch(&mut subscriber, 1, &entry, baseline);
    let Ok(gossiped) = Report::from_bytes(&report(2, &manifest, &changes)) else { return false };
    let results = [gossiped.clone(), gossiped].map(|report| subscriber.handle_report(NOW, MEMBER, report).is_ok());
    let update = subscriber.poll_update();
    assert_eq!(results, [update.is_some(); 2]);
    assert_eq!(subscriber.poll_update(), None);
    let changed = [0_usize, 1].map(|at| changes.get(&at).copied().unwrap_or(baseline[at]));
    assert_eq!(fetch(&mut Subscriber::default(), 2, &entry, changed).1, update);

    let Some(update) = update else { return false };
    let mut holder = Holder::new(None, Default::default());
    holder.step(|negotiator, now| negotiator.handle_catalogue(now, update));
    holder.wait(5_000);
    true
}
