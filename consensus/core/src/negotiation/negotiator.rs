//! The sans-IO state machine that combines a node's origin, provider and custodian roles.
//!
//! `Negotiator` owns an `Origin`, which places tasks, a `Provider`, which leases this region's capacity, and a
//! `CustodyBridge` around the `Custodian`, which replicates tasks. It routes each `Input` to the roles that need it.
//! Origin and provider negotiate by messages even within one node, so local and remote runs follow the same protocol.
//!
//! The roles queue their effects in one `Outbox`. The driver drains it with `poll_action`, in order. An action that
//! depends on a write names it in `after`, and the driver delays that action until the write is synced. A crash
//! therefore cannot lose a lease or a promise that a peer relies on.
//!
//! One role's progress can unblock another, so every input ends with `settle`. It applies the results of custody, lets
//! the provider review its capacity, starts rounds for ready tasks, and passes the origin's new steps to the custodian.
//! Those steps are thus replicated without waiting for another input. `Negotiator` documents the order of calls.

use super::action::Action;
use super::cause::Canceller;
use super::config::NegotiationConfig;
use super::credit::Credit;
use super::directory::Directory;
use super::input::Input;
use super::keeping::CustodyBridge;
use super::message::Message;
use super::need::Need;
use super::notice::Notice;
use super::origin::queueing::QueuePlace;
use super::origin::{Origin, OriginStats};
use super::outbox::Outbox;
use super::provider::Provider;
use super::quota::Usage;
use super::record::Restored;
use crate::admission::Release;
use crate::custody;
use crate::custody::Custodian;
use consensus_base::time::{Monotonic, Now};
use cpi::dictionary::Dictionary;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::sync::Arc;

/// One node's side of peer negotiation. Sans-IO and deterministic: it has no clock, socket, disk or global randomness.
///
/// # Order of calls
///
/// 1. Create it with `new` and report the known members as `Input::Member`. A restored task that sees only this region
///    may otherwise fail for lack of candidates.
/// 2. Call `restore` once with the state on disk, then pass in `Input::Pools`, which allocates the restored leases. Do
///    both before any submission, peer message or timeout.
/// 3. Call `handle` for each input, and `handle_timeout` when the time returned by `poll_timeout` is reached.
///    `now.mono` must never decrease.
/// 4. After `restore`, `handle` or `handle_timeout`, call `poll_action` until it returns `None`, then re-arm the timer
///    from `poll_timeout`. Several inputs may be handled before draining.
///
/// # Durability
///
/// The driver must write each `Action::Persist` in order and report `Input::Persisted` only once it is synced. An
/// action with an `after` id must wait until that persist is on disk; otherwise a crash could lose a lease or a promise
/// that a peer relies on. Messages addressed to this node must be passed back in as `Input::Message`.
pub struct Negotiator {
    me: MemberId,
    pub(super) origin: Origin,
    pub(super) provider: Provider,
    pub(super) keeping: CustodyBridge,
    rng: ChaCha8Rng,
    pub(super) out: Outbox,
    /// The wall clock at the latest input, from which list prices count.
    pub(super) pricing_time: consensus_base::time::Timestamp,
}

impl Negotiator {
    /// Creates a negotiator without tasks or pools. `incarnation` must exceed every earlier one of this node.
    pub fn new(
        me: MemberId,
        incarnation: u64,
        config: NegotiationConfig,
        dictionary: Arc<Dictionary>,
        seed: u64,
    ) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let own = ChaCha8Rng::from_rng(&mut rng);
        let custodian = Custodian::new(me, config.custody.clone(), rng.next_u64());
        Self {
            keeping: CustodyBridge::new(custodian),
            me,
            origin: Origin::new(me, config.clone(), dictionary, own),
            provider: Provider::new(me, incarnation, config),
            rng,
            out: Outbox::default(),
            pricing_time: consensus_base::time::Timestamp(0),
        }
    }

    /// Restores the state on disk. Call it once, before `Input::Pools` and before any task or message is handled. Each
    /// task resumes once its custodians have promised this node a higher epoch.
    pub fn restore(&mut self, now: Now, restored: Restored) {
        self.provider.restore(now, restored.leases, restored.gangs, &mut self.out);
        self.origin.count_stored(&restored.tasks);
        self.keeping.custodian.restore(now, restored.tasks);
        self.settle_custody(now);
    }

    /// Whether the task of a run that is leased here could start in another pool now, as far as this node can see.
    pub fn has_room_elsewhere(&self, now: Now, run: super::Attempt) -> bool {
        self.provider.lease_record(run).is_some_and(|lease| self.origin.sees_other_pool(now, lease))
    }

    /// This node's member id.
    pub fn me(&self) -> MemberId {
        self.me
    }

    /// Records the release of another member. Until then it counts as [`Release::CURRENT`]. A member is neither asked to
    /// run a task nor made its custodian if its release is below the task's `min_release`.
    pub fn set_release(&mut self, member: MemberId, release: Release) {
        self.keeping.custodian.set_release(member, release);
        self.origin.directory_mut().set_release(member, release);
    }

    /// Reports that `member` has a new connection, after a loss or in place of another.
    pub fn handle_connection(&mut self, now: Now, member: MemberId) {
        self.provider.reconnected(now, member, &mut self.out);
        self.settle(now);
    }

    /// Applies one input. Afterwards call `poll_action` until it returns `None`, then re-arm `poll_timeout`.
    ///
    /// Custody is settled twice. The first pass applies the input's consequences, which can make tasks ready (a step
    /// reached its quorum, a task was adopted) or free placement slots. The origin then starts placing ready tasks,
    /// which can produce new steps. The second pass hands those to the custodian, so that their replication does not
    /// wait for the next input.
    pub fn handle(&mut self, now: Now, input: Input) {
        self.sample(now);
        let (origin, provider, out) = (&mut self.origin, &mut self.provider, &mut self.out);
        match input {
            Input::Submit(mut submission) => {
                let admission =
                    submission.admission.take().map_or_else(|| submission.inferred_admission(), |given| *given);
                let residency = admission.restrictions.custody_residency.as_ref().unwrap_or(&submission.need.residency);
                match self.keeping.custodian.choose_for(residency, submission.wishes.durability, admission.min_release)
                {
                    Ok(custodians) => origin.submit(now, *submission, admission, custodians, out),
                    Err(reason) => out.push(Action::Admitted { task: submission.task, result: Err(reason) }),
                }
            }
            Input::Plan(request) => origin.plan(now, None, None, *request, out),
            Input::ProjectPlan(project, guest, request) => origin.plan(now, Some(&project), guest, *request, out),
            Input::Cancel { task, principal } => {
                let is_budget = principal.starts_with(super::BUDGET_PRINCIPAL);
                let by = Canceller { principal, member: Some(self.me), is_budget };
                if origin.has(task) {
                    origin.cancel(now, task, by, out);
                } else {
                    self.keeping.custodian.request_cancel(now, task, by);
                }
            }
            Input::Custody { .. } | Input::Loaded { .. } => self.forward_to_custodian(now, input),
            Input::AllowedCustodians(origin, members) => self.keeping.custodian.restore_allowed(origin, members),
            Input::Message { from, message } => self.message(now, from, message),
            Input::Persisted { up_to } => self.keeping.persisted(now, up_to),
            Input::Member { member, place, active } => {
                provider.learn_place(member, &place, active);
                self.keeping.custodian.name_member(member, &place.region);
                let (city, country) = (place.city.clone(), place.country.clone());
                self.keeping.custodian.handle(now, custody::Input::Member { member, city, country, active });
                origin.directory_mut().admit(member, place, active);
            }
            Input::MemberGone(member) => {
                self.keeping.custodian.handle(now, custody::Input::Gone(member));
                origin.member_gone(now, member, out);
            }
            Input::Digest(digest) => {
                let member = digest.member;
                if origin.directory_mut().learn(digest, now.mono) {
                    origin.wake(now, member, out);
                }
            }
            Input::Rtt { member, rtt_ms } => {
                let reachable = rtt_ms.is_some();
                self.keeping.custodian.handle(now, custody::Input::Reachable { member, reachable });
                if let Some(region) = origin.directory_mut().get_mut(member) {
                    let back = region.rtt_ms.is_none() && rtt_ms.is_some();
                    region.rtt_ms = rtt_ms;
                    if back {
                        origin.wake(now, member, out);
                    }
                }
            }
            Input::Moved { member, bytes, ms } => {
                if let Some(region) = origin.directory_mut().get_mut(member) {
                    region.learned.moved(bytes, ms);
                }
            }
            Input::Identifiers { member, identifiers } => {
                origin.directory_mut().describe(member, identifiers);
                origin.wake(now, member, out);
            }
            Input::Dictionary(dictionary) => origin.directory_mut().set_dictionary(dictionary),
            Input::Pools(pools) => provider.set_pools(pools),
            Input::Others { pool, class, taken } => provider.set_others(pool, class, taken),
            Input::Cordon { pool, cordoned } => provider.cordon(&pool, cordoned),
            Input::Signal { pool, signal } => provider.signal(&pool, signal),
            Input::Credit(scores) => {
                provider.set_credit(Credit { scores: Some(scores), policy: provider.credit().policy });
                origin.directory_mut().set_credit(provider.credit().clone());
            }
            Input::Policy(policy) => {
                policy.apply_to(&mut origin.config);
                policy.apply_to(&mut provider.config);
                provider.set_credit(Credit { policy: policy.credit, ..provider.credit().clone() });
                origin.directory_mut().set_credit(provider.credit().clone());
            }
            Input::CreditPolicy(policy) => {
                provider.set_credit(Credit { policy, ..provider.credit().clone() });
                origin.directory_mut().set_credit(provider.credit().clone());
            }
            Input::Restrict(restrictions) => provider.restrict(restrictions),
            Input::PoolDown { pool, why } => provider.set_down(pool, why),
            Input::Draining(draining) => provider.set_draining(draining),
            Input::OwnOnly(own_only) => provider.set_own_only(own_only),
            Input::DiskFull(full) => provider.set_disk_full(full),
            Input::StoresMost(origin) => provider.set_stores_most(origin),
            Input::RunNote(from, attempt, note) => origin.run_note(now, from, attempt, note, out),
            Input::Evict { task, why } => provider.evict(now, task, &why, out),
            Input::ProjectQuota(project, quota) => origin.set_quota(&project, quota),
            Input::PartnerQuota(member, quota) => provider.set_quota(member, quota),
            Input::PriceSchedule(pool, schedule) => provider.set_schedule(now, pool, schedule),
            Input::Allowance(project, allowance) => origin.set_allowance(&project, allowance),
            Input::Woke => provider.woke(now),
            Input::Run(attempt, notice) => provider.run(now, attempt, notice, out),
            Input::Fetched { attempt, result } => origin.fetched(now, attempt, result, out),
            Input::PeerBusy { member, attempt, question: was_ask } => {
                if let Some(attempt) = attempt.filter(|_| was_ask) {
                    origin.peer_busy(now, attempt.task, member, out);
                }
            }
        }
        self.settle(now);
    }

    /// Applies the consequences of an input. Every entry point that changes a task or a lease ends with it.
    pub(super) fn settle(&mut self, now: Now) {
        self.pricing_time = now.wall;
        self.settle_custody(now);
        if let Some(shapes) = self.origin.directory_mut().demand_mut().fresh(now.mono) {
            self.provider.set_shapes(shapes);
        }
        self.provider.settle_loans(now, &mut self.out);
        self.settle_provider(now);
        self.origin.pump(now, &mut self.out);
        self.settle_custody(now);
    }

    fn settle_provider(&mut self, now: Now) {
        self.provider.settle_outlooks(now);
        self.provider.settle_spot(now, &mut self.out);
        self.provider.assign_spares(now);
        self.provider.store_gangs(&mut self.out);
        self.provider.review_changes(now, &mut self.out);
        // A call that has expired gives its room back to the spot runs there.
        self.provider.settle_spot(now, &mut self.out);
    }

    /// Updates the fair-share averages with the use up to `now`, and the planned stops.
    pub(super) fn sample(&mut self, now: Now) {
        self.origin.sample(now.mono, &self.keeping.custodian);
        self.provider.sample(now.mono);
        self.provider.absences.expire(now.mono, self.origin.directory());
    }

    fn message(&mut self, now: Now, from: MemberId, message: Message) {
        let Some((message, unanswered)) = self.unless_unclaimed(now, message) else { return };
        let (origin, provider, rng, out) = (&mut self.origin, &mut self.provider, &mut self.rng, &mut self.out);
        match message {
            Message::Ask(ask) => provider.ask(now, from, *ask, rng, out),
            Message::Award(award) => provider.award(now, from, *award, rng, out),
            Message::Release(attempt) => provider.release(now, from, attempt, out),
            Message::Bound(attempt) => provider.bound(now, from, attempt, out),
            Message::Adopt(adopt) => {
                let stopped = adopt.stop.then_some((adopt.attempt, adopt.cancelled_ms_ago));
                provider.adopt(now, from, adopt, out);
                if let Some((attempt, cancelled_ms_ago)) = stopped {
                    provider.note_stop_delay(now, from, attempt, cancelled_ms_ago);
                }
            }
            Message::Cancel(attempt) => {
                provider.cancel(now, from, attempt, out);
                provider.note_stop_delay(now, from, attempt, 0);
            }
            Message::EndAck(attempt) => provider.end_ack(now, from, attempt, out),
            Message::Renewed(renewed) => provider.renewed(now, from, renewed, out),
            Message::Offer(offer) => {
                origin.note_egress_price(from, &offer);
                origin.offered(now, from, *offer, out);
            }
            Message::Decline(decline) => {
                let cause = decline.cause;
                origin.declined(now, from, *decline, cause, out);
            }
            Message::Accepted(accepted) => origin.accepted(now, from, *accepted, out),
            Message::Progress(attempt, progress) => origin.progress(now, from, attempt, progress, out),
            Message::Ended(ended) => origin.ended(now, from, *ended, out),
            Message::Gone(attempt, reason) => origin.gone(now, from, attempt, reason, out),
            Message::Has(about, contents) => origin.has_contents(now, from, about, contents),
            // The driver answers this itself.
            Message::Seek(..) => {}
            Message::Renew(renew) => origin.renew(now, from, renew, unanswered, out),
        }
    }

    /// Applies a change on this region's machines. Drain the actions afterwards.
    pub fn handle_host(&mut self, now: Now, input: super::HostInput) {
        let me = self.me();
        match input {
            super::HostInput::Silent(run, warning) if self.provider.holder_of(&run) == Some(me) => {
                let timeout_ms = self.provider.learned_timeout_ms(&run);
                self.origin.warn_of_stall(now, me, run, warning, timeout_ms, &mut self.out);
            }
            input => self.provider.handle_host(now, input, &mut self.out),
        }
        self.settle(now);
    }

    /// The credit score below which members and partners get no new work.
    pub fn credit_min(&self) -> u32 {
        self.provider.credit().policy.min
    }

    /// Runs the timers that are due; see [`Self::poll_timeout`]. A spurious call is harmless. Drain `poll_action`
    /// afterwards.
    pub fn handle_timeout(&mut self, now: Now) {
        self.sample(now);
        self.provider.handle_timeout(now, &mut self.out);
        self.settle_provider(now);
        self.origin.handle_timeout(now, &mut self.out);
        self.settle_custody(now);
        self.keeping.custodian.handle_timeout(now);
        self.settle_custody(now);
    }

    /// Returns the next action for the driver, or `None` if there is none. Actions must be processed in this order.
    #[inline]
    #[must_use]
    pub fn poll_action(&mut self) -> Option<Action> {
        self.out.pop()
    }

    /// Returns the next notice and its recipient, which may be this node. Drain it together with the actions.
    #[must_use]
    pub fn poll_notice(&mut self) -> Option<(MemberId, Notice)> {
        self.out.notices.pop_front()
    }

    /// When to call [`Self::handle_timeout`] next; `None` if no timer is set. Any input may change it.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Monotonic> {
        let parts = [self.origin.poll_timeout(), self.provider.poll_timeout(), self.keeping.custodian.poll_timeout()];
        parts.into_iter().flatten().min()
    }

    /// Read access to the custodian, which replicates tasks.
    pub fn custodian(&self) -> &Custodian {
        &self.keeping.custodian
    }

    /// The origin's view of the regions.
    pub fn directory(&self) -> &Directory {
        self.origin.directory()
    }

    /// The current weights for a task with this objective, and the weight of credit scores.
    pub fn weights(&self, objective: cpi::task::Objective) -> (super::Weights, u32) {
        let weights = super::ranking::score::weights_for(&self.origin.config.weights, objective);
        (weights, self.provider.credit().policy.weight)
    }

    /// The origin's counters.
    pub fn origin_stats(&self) -> OriginStats {
        self.origin.stats()
    }

    /// Whether a task is unfinished at this origin.
    pub fn has_task(&self, task: TaskId) -> bool {
        self.origin.has(task)
    }

    /// A waiting task's position in this origin's queue, with a region's start estimate if there is one.
    pub fn queue_place(&self, task: TaskId) -> Option<QueuePlace> {
        self.origin.queue_place(task)
    }

    /// A project's current use, without stored bytes.
    pub fn project_usage(&self, project: &str) -> Usage {
        self.origin.project_usage(project)
    }

    /// The limit of a project that would keep a new task from starting now.
    pub fn quota_obstacle(&self, project: &str, need: &Need) -> Option<Reason> {
        self.origin.quota_obstacle(project, need)
    }

    /// Why a project's budgets do not allow something new at this price.
    pub fn budget_refusal(&self, project: &str, currency: &str, price_hour_micro: u64) -> Option<Reason> {
        self.origin.budget_refusal(project, currency, price_hour_micro)
    }

    /// The project limit, if any, that refuses one more task, counting the `deferred` tasks that this state machine
    /// does not know yet.
    pub fn admission_refusal(&self, project: &str, need: &Need, deferred: u64) -> Option<Reason> {
        self.origin.admission_refusal(project, need, deferred)
    }

    /// The quota or reservation at this origin that a waiting task is held back by, with current figures.
    pub fn held_by(&self, task: TaskId) -> Option<Reason> {
        self.origin.held_by(task)
    }

    /// Read access to the provider.
    pub fn provider(&self) -> &Provider {
        &self.provider
    }
}
