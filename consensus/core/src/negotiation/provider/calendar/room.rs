//! Admission against the calendar: the servers that a task may take now without delaying a reservation.

use super::review::is_useful;
use super::{Place, PortOwner, Reservation, Span, Turn, Way, clash};
use crate::admission::ReplicaGroup;
use crate::negotiation::amount::{elapsed_in_words, in_words_for};
use crate::negotiation::capacity::{Placement, Seat, Slot};
use crate::negotiation::cause::Cause;
use crate::negotiation::need::Need;
use crate::negotiation::provider::lease::Lease;
use crate::negotiation::provider::{Provider, Refusal};
use crate::negotiation::queueing::QueueTerms;
use crate::negotiation::volumes::HostKey;
use consensus_base::time::{Monotonic, Now};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use std::cell::LazyCell;
use std::collections::BTreeSet;

/// Spot tasks leave one of so many chips idle.
const HEADROOM_DIVISOR: u64 = 100;
const SHARES_NETWORK: &str = ", but it would share its servers' network with another user's tasks";

/// A task as the calendar sees it.
#[derive(Debug, Clone, Copy)]
pub(in crate::negotiation::provider) struct Claim {
    pub now: Now,
    pub origin: MemberId,
    pub task: TaskId,
    pub span: Span,
    /// Whether its run can be stopped for another. It then ignores reservations, makes none, and is called last.
    pub is_preemptible: bool,
    /// The only worker on which it can run, because its volumes are there.
    pub host: Option<HostKey>,
    pub ranks: u32,
    pub(super) project: u32,
    pub(super) load: u64,
    pub(super) priority: u8,
    /// On this node's monotonic clock, which may have begun later.
    pub(super) submitted: i64,
    /// False for plans.
    pub(super) is_predicted: bool,
}

impl Claim {
    /// The claim for spot capacity, or for guaranteed capacity.
    pub fn with_spot(self, is_preemptible: bool) -> Self {
        Self { is_preemptible, span: Span { is_preemptible, ..self.span }, ..self }
    }

    /// The same claim, limited to one worker if `host` names one.
    pub fn on_host(self, host: Option<HostKey>) -> Self {
        Self { host, ..self }
    }

    /// The same claim, for a replica if `group` names its service.
    pub fn in_group(self, group: Option<ReplicaGroup>) -> Self {
        Self { span: Span { group, ..self.span }, ..self }
    }

    /// The same claim, for a run whose ports belong to `owner`.
    pub fn owned_by(self, owner: PortOwner) -> Self {
        Self { span: Span { owner, ..self.span }, ..self }
    }

    /// The latest end of a run that is granted now.
    pub(super) fn end(&self) -> Monotonic {
        self.now.mono.plus_ms(self.span.lead_ms).plus_ms(self.span.limit_ms)
    }

    /// Whether it has a higher priority in the same project.
    pub(super) fn outranks(&self, other: &Self) -> bool {
        (self.origin, self.project) == (other.origin, other.project) && self.priority > other.priority
    }
}

/// The servers of an allocation.
pub(super) fn servers_of(slot: Slot, others: &[Seat]) -> impl Iterator<Item = u32> {
    std::iter::once(slot.server).chain(others.iter().map(|seat| seat.server))
}

impl Provider {
    /// The claim of a task. Without `terms`, it has those with which it is listed, or defaults.
    pub(in crate::negotiation::provider) fn claim(
        &self,
        now: Now,
        origin: MemberId,
        task: TaskId,
        need: &Need,
        terms: Option<&QueueTerms>,
    ) -> Claim {
        let listed = self.calendar.listed.get(&task).map(|it| it.claim).filter(|it| it.origin == origin);
        if let Some(listed) = listed.filter(|_| terms.is_none()) {
            return Claim {
                now,
                span: Span { booking: listed.span.booking, ..Span::of(need, None, origin == self.me) },
                ..listed
            };
        }
        let known = terms.copied().unwrap_or_default();
        let submitted = (now.mono.0 as i64).saturating_sub_unsigned(known.waited_ms);
        Claim {
            now,
            origin,
            task,
            span: Span::of(need, terms, origin == self.me),
            is_preemptible: false,
            host: None,
            ranks: need.variants.first().map_or(1, |way| way.ranks),
            project: terms.map_or(u32::MAX, |terms| terms.project),
            load: known.load,
            priority: need.priority,
            submitted: listed.map_or(submitted, |listed| listed.submitted),
            is_predicted: terms.is_some(),
        }
    }

    /// The reservations in a class that a task must not delay, and that start before it would end.
    fn reservations_against(&self, claim: &Claim, way: &Way) -> Vec<&Reservation> {
        let mut turn: Option<Turn> = None;
        let binds = |it: &&Reservation| {
            if it.way.place != way.place || it.holder.task == claim.task || claim.end() <= it.start {
                return false;
            }
            if it.holder.span.booking != claim.span.booking {
                // They cannot use the same server at the same time.
                return false;
            }
            if it.is_firm {
                return !claim.outranks(&it.holder);
            }
            let own = *turn.get_or_insert_with(|| self.turn(claim.now.mono, claim, way));
            let holder = self.turn(claim.now.mono, &it.holder, &it.way);
            // While the holder may be overtaken, it binds only lower priorities and larger shares.
            if holder.work.is_some() { holder.group < own.group } else { holder < own }
        };
        if claim.is_preemptible
            || self.own_kept(claim.task, way.place).is_some()
            || self.calendar.policy.ignores_reservations
        {
            return Vec::new();
        }
        self.calendar.reservations.iter().filter(binds).collect()
    }

    /// Whether a task must leave the whole class to a smaller share or a higher priority, which waits with more tasks
    /// than can reserve. Otherwise small tasks would keep every unreserved server, whatever the weights.
    fn must_yield(&self, claim: &Claim, way: &Way) -> bool {
        let Some((other, wanted)) = self.calendar.unserved.get(&way.place) else { return false };
        let starts = self.calendar.reservations.iter().filter(|it| it.way.place == way.place).map(|it| it.start);
        !claim.is_preemptible
            && claim.span.booking.is_none()
            && self.own_kept(claim.task, way.place).is_none()
            && is_useful(&way.each, &wanted.each)
            && self.calendar.listed.contains_key(&other.task)
            && starts.max().is_some_and(|start| start < claim.end())
            && self.turn(claim.now.mono, other, wanted).group < self.turn(claim.now.mono, claim, way).group
            && !self.passes_by((claim, way), (other, wanted))
    }

    /// The servers that a spot task must leave alone, because a hundredth of the class's chips stays idle next to
    /// guaranteed runs. Many guaranteed tasks then start at once, and preempt nothing.
    fn headroom_servers(&self, claim: &Claim, way: &Way) -> BTreeSet<u32> {
        let (pool, class) = way.place;
        let open_milli =
            self.capacity.per_server(pool, class).chip_milli * u64::from(self.capacity.open_servers(pool, class));
        let (headroom_milli, asked_milli) = (open_milli / HEADROOM_DIVISOR / 1000 * 1000, way.size().chip_milli);
        if !claim.is_preemptible || headroom_milli == 0 || asked_milli == 0 {
            return BTreeSet::new();
        }
        let free_milli = self.capacity.free(pool, class).chip_milli;
        if !(asked_milli..asked_milli + headroom_milli).contains(&free_milli) {
            return BTreeSet::new();
        }
        let here = self.leases.values().filter(|it| it.slot.is_some_and(|slot| (slot.pool, slot.class) == way.place));
        let guaranteed = here.filter(|lease| !self.spot.runs.contains_key(&lease.record.attempt));
        guaranteed.flat_map(|lease| lease.record.servers()).collect()
    }

    /// The best servers that a task may take now, with `each` on each of `ranks`.
    pub(in crate::negotiation::provider) fn find_room(
        &self,
        place: Place,
        each: &Quantity,
        ranks: u32,
        claim: &Claim,
    ) -> Option<(Placement, Vec<Seat>)> {
        // The reservations were checked for the call, or have counted with it since.
        let call = self.calendar.answered_call.as_ref().filter(|call| (call.slot.pool, call.slot.class) == place);
        let called = call.and_then(|call| {
            let is_kept = |server: u32| {
                servers_of(call.slot, &call.others).any(|it| it == server) && !self.is_shut(place, server, claim)
            };
            self.would_take(place, (each, ranks), &is_kept)
        });
        called.or_else(|| {
            let allowed = self.servers_for(place, each, ranks, claim, |_| false);
            let among = |is_wanted: &dyn Fn(u32) -> bool| {
                self.would_take(place, (each, ranks), &|server| is_wanted(server) && allowed(server))
            };
            let any = among(&|_| true)?;

            // Its own servers have its inputs and its image.
            let is_trusted = |server: u32| !self.is_suspect(claim.task, place, server);
            let own = self.own_kept(claim.task, place);
            let on_own = own.and_then(|own| among(&|server| own.contains(&server) && is_trusted(server)));

            let crowded = self.crowded_servers(claim, place);
            let is_preferred = |server: u32| is_trusted(server) && !crowded.contains(&server);
            if on_own.is_some() || servers_of(any.0.slot, &any.1).all(is_preferred) {
                return on_own.or(Some(any));
            }
            among(&is_preferred).or_else(|| among(&is_trusted)).or(Some(any))
        })
    }

    /// Whether the calendar lets a task have `each` on a server, whatever that has free now. The caller stops the
    /// leases for which `gives_way` holds, if their ports are in the way.
    pub(in crate::negotiation::provider) fn servers_for(
        &self,
        place: Place,
        each: &Quantity,
        ranks: u32,
        claim: &Claim,
        gives_way: impl Fn(&Lease) -> bool,
    ) -> impl Fn(u32) -> bool {
        let way = Way { place, each: *each, ranks };
        let (reservations, must_yield) = (self.reservations_against(claim, &way), self.must_yield(claim, &way));
        let headroom = self.headroom_servers(claim, &way);
        let kept = self.kept_from(claim, place);
        let ports = self.ports_of_claim(claim, &way);
        // Most waiting tasks fit on no server, and need no pass over the leases.
        let of_other_owners = LazyCell::new(move || self.servers_of_other_owners(place, ports, gives_way));
        move |server| {
            !must_yield
                && kept.get(&server).is_none_or(|room| self.has_free(place, server, &room.saturating_add(each)))
                && !headroom.contains(&server)
                && self.spares_loans(place, server, each, claim.end())
                && reservations.iter().all(|it| self.spares(it, server, each, ports))
                && !self.is_shut(place, server, claim)
                && !of_other_owners.contains(&server)
        }
    }

    /// Whether a task may take `each` on `server` beyond a reservation's start. A fraction could spoil a whole chip.
    fn spares(&self, reservation: &Reservation, server: u32, each: &Quantity, ports: Option<PortOwner>) -> bool {
        reservation.spare.get(&server).is_none_or(|spare| {
            spare.fits(each)
                && each.chip_milli.is_multiple_of(1000)
                && !clash(ports, self.ports_of_claim(&reservation.holder, &reservation.way))
        })
    }

    /// Whether `added_ms` more for a lease in `slot` would delay a reservation or reach into another's booking.
    pub(in crate::negotiation::provider) fn is_promised_away(
        &self,
        now: Now,
        lease: &Lease,
        slot: Slot,
        added_ms: u64,
    ) -> bool {
        let place = (slot.pool, slot.class);
        let servers = || servers_of(slot, &lease.record.seats.others);
        let ports = self.ports_of_lease(lease, place);
        let left_ms = lease.left_ms(now.mono);
        let new_left_ms = left_ms.saturating_add(added_ms);

        // A reservation that starts before the old end has counted the lease already.
        let is_delayed = |it: &Reservation| {
            let is_meanwhile = (left_ms..new_left_ms).contains(&it.start.since_ms(now.mono));
            it.way.place == place
                && is_meanwhile
                && servers().any(|server| !self.spares(it, server, &lease.record.each(), ports))
        };
        let is_reserved = !lease.span.is_preemptible && self.calendar.reservations.iter().any(is_delayed);

        let end = now.wall.0.saturating_add(new_left_ms);
        let mut others = self.bookings_in(place).filter(|booking| Some(booking.id) != lease.span.booking);
        is_reserved
            || others.any(|booking| {
                let is_meanwhile = booking.from().0 < end && now.wall < booking.until();
                is_meanwhile && servers().any(|server| booking.servers.contains(&server))
            })
    }

    /// Whether a server is closed to this task whatever it has free.
    pub(super) fn is_shut(&self, place: Place, server: u32, claim: &Claim) -> bool {
        claim.host.is_some_and(|host| !self.is_worker(host, place, server))
            || self.is_booked_away(place, server, claim)
            || self.is_shunned(claim, place, server)
            || (claim.is_preemptible && self.is_contested(place, server))
    }

    /// Counts a new allocation of `each` on each of its servers against the reservations there.
    pub(in crate::negotiation::provider) fn note_taken(
        &mut self,
        claim: &Claim,
        slot: Slot,
        others: &[Seat],
        each: &Quantity,
    ) {
        let is_interrupted = self.kept_for(claim.task).is_some();
        let (place, calendar) = ((slot.pool, slot.class), &mut self.calendar);
        let call = calendar.answered_call.as_ref().filter(|call| (call.slot.pool, call.slot.class) == place);
        let is_counted =
            |server: u32| call.is_some_and(|call| servers_of(call.slot, &call.others).any(|it| it == server));
        let is_delayed = |it: &&mut Reservation| {
            it.way.place == place && it.holder.task != claim.task && claim.end() > it.start && !claim.is_preemptible
        };
        for reservation in calendar.reservations.iter_mut().filter(is_delayed) {
            for server in servers_of(slot, others).filter(|server| !is_counted(*server)) {
                let Some(spare) = reservation.spare.get_mut(&server) else { continue };
                reservation.is_firm &= !claim.outranks(&reservation.holder);
                if is_interrupted {
                    // The holder keeps its place, and the next review promises it another start.
                    reservation.promised = Monotonic(u64::MAX);
                }
                *spare = spare.checked_sub(each).unwrap_or_default();
            }
        }
    }

    /// Why [`Self::find_room`] found nothing.
    pub(in crate::negotiation::provider) fn lack_of_room(
        &self,
        place: Place,
        each: &Quantity,
        ranks: u32,
        claim: &Claim,
        retry_ms: u64,
    ) -> Refusal {
        let (way, now, pool) = (Way { place, each: *each, ranks }, claim.now.mono, self.capacity.pool(place.0));
        let name = format!("{}/{}", pool.name, pool.classes[usize::from(place.1)].name);
        let is_free = self.would_take(place, (each, ranks), &|_| true).is_some();
        let code = if is_free {
            ReasonCode::NoCapacityNow
        } else if self.holds_of_class.contains_key(&place) {
            ReasonCode::ChipsHeld
        } else if self.capacity.free(place.0, place.1).fits(&way.size()) {
            ReasonCode::Fragmented
        } else {
            ReasonCode::NoCapacityNow
        };
        let largest = in_words_for(&self.capacity.largest_fit(place.0, place.1), each);
        let mut detail = match ranks {
            2.. if !is_free => format!("{name} does not have {ranks} servers with enough free capacity"),
            _ => format!("{name} has {largest} on its freest server"),
        };
        let shares_network =
            || is_free && !self.servers_of_other_owners(place, self.ports_of_claim(claim, &way), |_| false).is_empty();
        let mut cause = Cause::Other;
        let own = self.calendar.reservations.iter().find(|it| it.holder.task == claim.task && it.is_firm);
        if let Some(obstacle) = self.booking_obstacle(claim, ranks) {
            return Refusal::new(Reason::new(ReasonCode::NoCapacityNow, format!("{name}: {obstacle}")), retry_ms)
                .because(if self.booking_wait_ms(claim).is_some() { Cause::Promised } else { Cause::Reserved });
        } else if let Some(ms) = self.growth_wait_ms(claim, &way) {
            detail += &format!("; new machines take about {} to start", elapsed_in_words(ms));
        } else if let Some((kept, until)) =
            self.kept_for(claim.task).filter(|_| self.own_kept(claim.task, place).is_some())
        {
            let count = kept.servers.iter().filter(|server| self.has_free(place, **server, each)).count();
            let left = elapsed_in_words(until.since_ms(now));
            detail = format!(
                "{name} keeps {count} of {ranks} servers for this task for up to {left}, and gives it the next free ones"
            );
            cause = Cause::Reserved;
        } else if let Some(own) = own {
            let within = elapsed_in_words(own.start.since_ms(now));
            let servers = if own.spare.len() == 1 { "a server is" } else { "servers are" };
            if shares_network() {
                detail += SHARES_NETWORK;
            }
            detail += &format!("; {servers} reserved for this task, and will be free within {within}");
            cause = Cause::Promised;
        } else if let Some(host) = claim.host {
            detail = format!(
                "the worker of {name} that has the task's volumes or chips {}",
                self.host_obstacle(host, claim)
            );
        } else if is_free && !self.headroom_servers(claim, &way).is_empty() {
            detail += ", but the last free chips are kept for guaranteed tasks";
            cause = Cause::Reserved;
        } else if shares_network() {
            detail += SHARES_NETWORK;
            cause = Cause::Reserved;
        } else if is_free {
            detail += match (claim.span.booking, self.bookings_in(place).next()) {
                (Some(_), _) => ", but the servers of the task's booking are in use",
                (None, Some(_)) => ", but that is booked, or reserved for another task",
                (None, None) => ", but that is reserved for another task",
            };
            let start =
                self.reservations_against(claim, &way).iter().map(|it| it.start).max().or(self.lent_until(place));
            let margin_ms = claim.span.lead_ms.saturating_add(claim.span.stop_ms);
            let fitting_s = start.map_or(0, |start| start.since_ms(now).saturating_sub(margin_ms) / 1000);
            if fitting_s > 0 {
                detail += &format!("; a max_runtime below {} would end in time", elapsed_in_words(fitting_s * 1000));
            }
            cause = Cause::Reserved;
        }
        Refusal::new(Reason::new(code, detail), retry_ms).because(cause)
    }
}
