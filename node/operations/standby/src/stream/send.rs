//! The active node's side of one stream, from the seed until it breaks.

use super::files::{Mirror, commit, receive};
use super::{Begin, Request, Response, TIMEOUT};
use crate::gate::Gate;
use crate::layout::Layout;
use crate::link::Link;
use consensus_registry::pair::{Input, Mode};
use consensus_store::{Format, Records};
use std::io;
use std::time::{Duration, Instant};

/// How soon changes that no writer waits for are sent.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The longest time without a round.
const KEEPALIVE: Duration = Duration::from_secs(3);
/// The rows that one round adds to the seed. Writes pause while they are read.
const SEED_BYTES: usize = 512 << 10;
/// The share of the backlog in a round that writers wait for, and in one that none does.
const SHARED_BYTES: u64 = 1 << 20;
const BULK_BYTES: u64 = 8 << 20;

/// What a stream reports while it runs.
pub(crate) enum Report {
    Input(Input),
    BacklogBytes(u64),
}

/// Fails if the standby would take the rows for those of another format.
fn begin(link: &mut Link, generation: u64, layout: &Layout, format: &Format) -> io::Result<()> {
    let is_marked = *format != Format::UNMARKED;
    let data_dir = std::path::absolute(&layout.root)?;
    link.reply(&Begin { generation, data_dir, format: is_marked.then(|| format.to_string()) })?;

    if is_marked && !matches!(receive(link)?, Response::FormatAccepted) {
        let Format { number, release } = format;
        let cause = format!("the records have format {number}; upgrade the standby to Causeway {release} or later");
        return Err(io::Error::other(cause));
    }
    Ok(())
}

/// Runs until the connection fails or the gate ends the stream. The caller then reports it as broken.
pub(crate) fn run(
    mut link: Link,
    generation: u64,
    (layout, records, gate): (&Layout, &Records, &Gate),
    report: impl Fn(Report),
) -> io::Result<()> {
    link.set_timeout(TIMEOUT)?;
    begin(&mut link, generation, layout, records.format())?;
    let mut mirror = Mirror::begin(layout, &mut link)?;
    if !gate.begin_stream() {
        return Ok(());
    }
    let mut seed = Some(Vec::new());
    let (mut is_caught_up, mut is_synced) = (false, false);
    let (mut committed, mut reported) = (Instant::now(), None::<Instant>);
    loop {
        let is_seeding = seed.is_some();
        if let Some(from) = seed {
            seed = records.seed_replica(&from, SEED_BYTES)?;
        }
        let is_busy = !is_synced || mirror.has_backlog();
        let Some(round) = gate.next_round(if is_busy { Duration::ZERO } else { POLL_INTERVAL }) else { return Ok(()) };
        // Files first, so that no row names a file that the standby lacks.
        let has_files = mirror.send(&mut link, if round.is_awaited { SHARED_BYTES } else { BULK_BYTES })?;
        for batch in &round.batches {
            link.send(&Request::Batch, batch)?;
        }
        if is_seeding && seed.is_none() {
            link.send(&Request::Seeded, &[])?;
        }
        if has_files || !round.batches.is_empty() || committed.elapsed() >= KEEPALIVE {
            commit(&mut link)?;
            committed = Instant::now();
        } else if is_caught_up && !is_synced && round.mode != Mode::Both {
            return Ok(());
        }
        if reported.is_none_or(|at| at.elapsed() >= POLL_INTERVAL) || !mirror.has_backlog() {
            report(Report::BacklogBytes(mirror.backlog_bytes()));
            reported = Some(Instant::now());
        }
        if is_caught_up {
            gate.confirm(round.ticket, |name| mirror.is_pending(name));
        }
        if !is_synced && seed.is_none() && mirror.is_settled() {
            is_synced = is_caught_up && round.mode == Mode::Both;
            if is_synced || !is_caught_up {
                report(Report::Input(if is_synced { Input::Synced } else { Input::CaughtUp }));
            }
            is_caught_up = true;
        }
    }
}
