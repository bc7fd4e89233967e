//! Lists waiting tasks in the calendars of the regions that are full, and responds when one calls a task.
//!
//! Only the oldest and the shortest tasks of each project are listed, so the cost does not grow with the queue. A task
//! reserves servers in one region: the one that expects to start it first.

use super::Origin;
use super::fair_queue::ProjectId;
use super::prediction::Kinship;
use super::projects::{Projects, size_range};
use super::queueing::places;
use super::task::{Phase, Task};
use crate::negotiation::counter::Counter;
use crate::negotiation::features::AskDetails;
use crate::negotiation::features::ask_message;
use crate::negotiation::message::{Ask, AskMode, Limits};
use crate::negotiation::notice::Notice;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::queueing::{Called, QueueTerms};
use crate::negotiation::share::cost;
use consensus_base::time::{Monotonic, Now};
use cpi::ids::{MemberId, TaskId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How many of a project's oldest tasks are listed, and how many of its shortest.
const LISTED_MAX: usize = 16;
/// The pause between the rounds of a listed task, and how long a listing lasts, in multiples of the longest backoff.
pub(super) const LISTED_BACKOFF: u64 = 4;
const LISTING_BACKOFFS: u64 = 12;
/// Minimum interval between two asks for an estimate to a region without a calendar, in ms.
const INQUIRE_EVERY_MS: u64 = 10_000;

/// In how many regions the task at this position of its project is listed.
fn regions_at(position: usize) -> usize {
    if position < LISTED_MAX { (32 / (position + 1)).clamp(2, 16) } else { 0 }
}

/// A region that was asked to list a task.
#[derive(Debug, Clone, Copy)]
struct Listing {
    member: MemberId,
    at: Monotonic,
    reserves: bool,
    /// The start that it expects.
    start: Option<Monotonic>,
    /// It has a calendar and has responded, so it will call the task.
    is_confirmed: bool,
}

/// What the queues know of a task.
#[derive(Debug)]
pub struct Queued {
    pub kinship: Kinship,
    predicted_ms: u64,
    /// The time from its submission until this node took it up.
    earlier_ms: u64,
    /// Its predicted work, while it is in [`Waitlists`].
    work: Option<u128>,
    /// The number of regions that were full at its last round.
    full: usize,
    listings: Vec<Listing>,
}

impl Queued {
    pub fn new(kinship: Kinship, predicted_ms: u64, earlier_ms: u64) -> Self {
        Self { kinship, predicted_ms, earlier_ms, work: None, full: 0, listings: Vec::new() }
    }

    /// Whether it waits for capacity.
    pub fn is_waiting(&self) -> bool {
        self.work.is_some()
    }

    /// Whether every region that it waits for will call it.
    pub fn will_be_called(&self) -> bool {
        self.listings.len() >= self.full.clamp(1, 2) && self.listings.iter().all(|listing| listing.is_confirmed)
    }

    /// A region that has listed it, and so had servers that suit it.
    pub fn confirmed_by(&self) -> Option<MemberId> {
        self.listings.iter().find(|listing| listing.is_confirmed).map(|listing| listing.member)
    }

    /// Records a region's response to a listing.
    pub fn note_decline(&mut self, now: Monotonic, from: MemberId, counter: Option<&Counter>) {
        let listing = self.listings.iter_mut().find(|listing| listing.member == from);
        if let (Some(listing), Some(Counter::Later { low_ms, high_ms, .. })) = (listing, counter) {
            listing.start = (*high_ms > 0).then(|| now.plus_ms(low_ms.saturating_mul(2).min(*high_ms)));
            listing.is_confirmed = true;
        }
    }

    /// The region in which it reserves. It moves only for half the wait, because it loses its reservation. Until there
    /// are estimates, tasks are spread by their ids.
    fn home(&self, now: Monotonic, id: TaskId, regions: &[MemberId]) -> Option<MemberId> {
        let spread = id.0.iter().map(|byte| usize::from(*byte)).sum::<usize>() % regions.len().max(1);
        let listings = self.listings.iter().filter(|listing| regions.contains(&listing.member));
        let wait = |it: &&Listing| it.start.map_or(u64::MAX, |at| at.since_ms(now)) / (1 + u64::from(it.reserves));
        listings.min_by_key(|it| (wait(it), !it.reserves)).map(|it| it.member).or(regions.get(spread).copied())
    }
}

/// A task's place in one order of its project: inverted priority, predicted work or 0, and id.
type Key = (u8, u128, TaskId);

/// The tasks that wait for capacity, by project: in the order of their age, and of their predicted work.
#[derive(Debug, Default)]
pub struct Waitlists(BTreeMap<ProjectId, [BTreeSet<Key>; 2]>);

impl Task {
    fn keys(&self, work: u128) -> [Key; 2] {
        [0, work].map(|work| (self.rank().0, work, self.id()))
    }

    pub(super) fn queue_terms(&self, now: Monotonic, projects: &Projects) -> QueueTerms {
        QueueTerms {
            project: self.charge.project as u32,
            load: u64::try_from(projects.all[self.charge.project].account.load()).unwrap_or(u64::MAX),
            waited_ms: now.since_ms(self.queued).saturating_add(self.queue.earlier_ms),
            predicted_ms: self.queue.predicted_ms,
            stop_ms: self.time.stop_ms,
            listed_ms: 0,
            reserves: false,
            booking: self.booking(),
        }
    }
}

impl Origin {
    /// Lists a task in the regions that are `full`, or renews its listings.
    pub(super) fn enlist(&mut self, now: Now, id: TaskId, full: &[MemberId], out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        // Even a request for a quote would end an overdue run, and its region has no room for another.
        let overdue_at = task.custody.binding.as_ref().map(|binding| binding.provider);
        let mut regions: Vec<MemberId> = full.iter().copied().filter(|member| Some(*member) != overdue_at).collect();
        if regions.is_empty() {
            return self.withdraw(id, out);
        }
        task.shortage = None;
        let size = task.need.variants.first().map(|way| size_range(way)[0]).unwrap_or_default();
        let predicted = cost(&size).saturating_mul(task.queue.predicted_ms.into());
        let work = *task.queue.work.get_or_insert(predicted);
        let keeper = task.keeper().filter(|member| regions.contains(member));
        let mut position = if keeper.is_some() { 0 } else { LISTED_MAX };
        for (order, key) in self.waitlists.0.entry(task.charge.project).or_default().iter_mut().zip(task.keys(work)) {
            order.insert(key);
            position = position.min(order.range(..key).take(LISTED_MAX).count());
        }
        let backoff_ms = self.config.backoff_ms_max;
        let listed_ms = backoff_ms.saturating_mul(LISTING_BACKOFFS).max(30_000);
        let queue = &mut task.queue;
        queue.listings.retain(|listing| now.mono.since_ms(listing.at) < listed_ms);
        queue.full = regions.len();
        // Keep the present listings. Origins start at different regions, each at its own.
        let (me, listing_in) = (self.me, |member: &MemberId| queue.listings.iter().find(|it| it.member == *member));
        regions.sort_by_cached_key(|member| {
            (
                Some(*member) != keeper,
                listing_in(member).map_or(2, |it| u8::from(!it.reserves)),
                member.0.wrapping_sub(me.0),
            )
        });
        regions.truncate(regions_at(position));
        let home = keeper.or_else(|| queue.home(now.mono, id, &regions));
        for member in regions {
            let reserves = Some(member) == home;
            let before = task.queue.listings.iter().copied().find(|listing| listing.member == member);
            let is_current = |it: Listing| {
                let every_ms = if it.is_confirmed { backoff_ms * LISTED_BACKOFF / 2 } else { INQUIRE_EVERY_MS };
                now.mono.since_ms(it.at) < every_ms && it.reserves == reserves
            };
            let Some(region) = self.directory.get(member).filter(|_| !before.is_some_and(is_current)) else { continue };
            let targets = places(region, task, self.directory.dictionary());
            if targets.is_empty() {
                continue;
            }
            let ask = Ask {
                task: id,
                fence: task.fence(),
                need: task.need.clone(),
                targets,
                limits: Limits::default(),
                mode: AskMode::Quote,
                ttl_ms: self.config.ask_deadline_ms_max,
                round: 1,
                document: Some(task.document.clone()),
                custodians: Vec::new(),
                details: AskDetails::default(),
            };
            let terms = QueueTerms { listed_ms, reserves, ..task.queue_terms(now.mono, &self.projects) };
            out.send(member, ask_message(ask, &task.profile(), task.admission.min_release, Some(terms)));
            self.stats.asks += 1;
            task.inquired = Some(now.mono);
            let start = before.and_then(|listing| listing.start);
            let is_confirmed = before.is_some_and(|listing| listing.is_confirmed);
            task.queue.listings.retain(|listing| listing.member != member);
            task.queue.listings.push(Listing { member, at: now.mono, reserves, start, is_confirmed });
        }
    }

    /// Ends the listings of a task that no longer waits for capacity, and wakes the tasks that move up.
    pub(super) fn withdraw(&mut self, id: TaskId, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let Some(work) = task.queue.work.take() else { return };
        for listing in std::mem::take(&mut task.queue.listings) {
            out.notify(listing.member, Notice::Withdrawn(id));
        }
        let keys = task.keys(work);
        let Some(orders) = self.waitlists.0.get_mut(&task.charge.project) else { return };
        let mut woken = Vec::new();
        for (order, key) in orders.iter_mut().zip(keys) {
            order.remove(&key);
            for (position, (.., other)) in order.iter().take(LISTED_MAX).enumerate() {
                let Some(other) = self.tasks.get(other) else { continue };
                if other.queue.listings.len() < regions_at(position).min(other.queue.full) {
                    woken.push(other.rank());
                }
            }
        }
        woken.into_iter().for_each(|rank| self.wake_task(rank));
    }

    /// Starts a round for a task that a region has room for. A task that is in a round gets the repeated call.
    pub(in crate::negotiation) fn called(&mut self, now: Now, from: MemberId, called: Called, out: &mut Outbox) {
        let task = self.tasks.get(&called.task);
        let rank = match task.map(|task| (&task.phase, task.rank(), task.queue.work)) {
            Some((Phase::Waiting | Phase::Ready, rank, Some(_))) => rank,
            Some((Phase::Placing(_), ..)) => return,
            _ => return out.notify(from, Notice::Withdrawn(called.task)),
        };
        let Some(region) = self.directory.get_mut(from) else { return };
        region.update(&[called.status]);
        // The digest's placements of shapes do not know of the room.
        let shapes = region.digest.as_mut().map(|digest| std::mem::take(&mut Arc::make_mut(digest).shapes));
        self.wake_task(rank);
        self.pump(now, out);
        if let Some((digest, shapes)) = self.directory.get_mut(from).and_then(|it| it.digest.as_mut()).zip(shapes) {
            Arc::make_mut(digest).shapes = shapes;
        }
    }
}
