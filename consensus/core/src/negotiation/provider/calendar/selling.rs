//! Offers and sells whole servers. A server is for sale once every run and firm reservation on it has certainly ended.

use super::Place;
use super::dependants::Suitability;
use crate::admission::Guest;
use crate::negotiation::amount::{elapsed_in_words, price_in_words, total_of};
use crate::negotiation::booking::{BookedPeriod, Booking, BookingOrder, BookingQuery};
use crate::negotiation::cost::amount_in_words;
use crate::negotiation::provider::Provider;
use consensus_base::time::{Now, Timestamp};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Firmness;
use std::collections::{BTreeMap, BTreeSet};

/// How far ahead a booking may begin, in ms.
const AHEAD_MS_MAX: u64 = 366 * 86_400_000;
/// Maximum number of bookings that are not over, and of periods in one.
const BOOKINGS_MAX: usize = 1_000;
const PERIODS_MAX: usize = 100;
/// Maximum number of start times that are tried for one offer.
const STARTS_MAX: usize = 256;
/// An offer that follows a run begins at a multiple of this, in ms, so that it stays valid for a while.
const STEP_MS: u64 = 300_000;
/// A server that has been out of service for less than this may only be rebooting.
const REBOOT_MS: u64 = 15 * 60_000;

/// When each open server of a class is free of runs, and the spans for which it is sold.
struct Availability(Vec<(u32, Timestamp, Periods)>);

/// Periods of time, each with its start and end.
type Periods = Vec<(Timestamp, Timestamp)>;

impl Availability {
    /// The servers that are free throughout a span.
    fn free(&self, from: Timestamp, until: Timestamp) -> impl Iterator<Item = u32> {
        let is_unsold = move |sold: &[(Timestamp, Timestamp)]| sold.iter().all(|it| it.1 <= from || until <= it.0);
        self.0.iter().filter(move |(_, free, sold)| *free <= from && is_unsold(sold)).map(|(server, ..)| *server)
    }
}

impl Provider {
    fn availability(&self, now: Now, place: Place) -> Availability {
        let servers = self.capacity.pool(place.0).classes[usize::from(place.1)].servers;
        let mut free_in_ms = vec![0; servers as usize];
        let runs = self.tenants(now.mono, place).into_iter().filter(|tenant| !tenant.is_booked);
        let runs = runs.map(|tenant| (tenant.server, tenant.end));
        let firm = self.calendar.reservations.iter().filter(|it| it.is_firm && it.way.place == place);
        let firm = firm.filter(|it| it.holder.span.booking.is_none()).flat_map(|it| {
            let end = it.start.plus_ms(it.holder.span.lead_ms).plus_ms(it.holder.span.limit_ms);
            it.spare.keys().map(move |server| (*server, end))
        });
        for (server, end) in runs.chain(firm) {
            if let Some(ms) = free_in_ms.get_mut(server as usize) {
                *ms = end.since_ms(now.mono).max(*ms);
            }
        }
        let entry = |(server, ms): (u32, u64)| {
            let sold = self.bookings_in(place).filter(|booking| booking.servers.contains(&server));
            (server, Timestamp(now.wall.0.saturating_add(ms)), sold.map(|it| (it.from(), it.until())).collect())
        };
        let open = (0..servers)
            .zip(free_in_ms)
            .filter(|(server, _)| self.is_in_service(place, *server) && !self.is_lent(place, *server))
            .filter(|(server, _)| !self.is_kept_unbooked(place, *server));
        Availability(open.map(entry).collect())
    }

    /// Whether a server takes work with all its chips.
    pub(super) fn is_in_service(&self, place: Place, server: u32) -> bool {
        self.capacity.outlook(place.0, place.1, server).is_some_and(|outlook| outlook.is_whole())
    }

    /// The period that `buyer` would get for `servers` of a class, if everything but their availability allows it.
    fn period(
        &self,
        now: Now,
        buyer: MemberId,
        (place, servers): (Place, u32),
        (from, until): (Timestamp, Timestamp),
    ) -> Result<BookedPeriod, Reason> {
        let (pool, policy) = (self.capacity.pool(place.0), &self.config.provider);
        let class = &pool.classes[usize::from(place.1)];
        let refuse = |detail: String| Err(Reason::new(ReasonCode::PolicyRefused, detail));
        let duration_ms = until.0.saturating_sub(from.0);
        if duration_ms == 0 || from.0.saturating_sub(now.wall.0) > AHEAD_MS_MAX {
            return refuse("a booking must end in the future, and begin within a year".to_owned());
        }
        if duration_ms > policy.runtime_ms_max {
            return refuse(format!("the region sells at most {} at a time", elapsed_in_words(policy.runtime_ms_max)));
        }
        if pool.firmness != Firmness::Held || self.ready_in_ms(&pool.name).is_some() {
            return refuse(format!("pool {} cannot be booked: the region does not control its servers", pool.name));
        }
        self.check_origin(buyer).map_err(|refusal| refusal.reason)?;
        let is_own_only =
            policy.own_only_pools.contains_key(&pool.name) || self.restrictions.own_only_pools.contains_key(&pool.name);
        if buyer != self.me && (is_own_only || self.unpriced_from(pool, from).is_some_and(|at| at < until)) {
            return refuse(format!("pool {} accepts no guests, or has no price for that time", pool.name));
        }
        self.check_priced(buyer, pool, Some(&class.per_server), from).map_err(|refusal| refusal.reason)?;
        if self.is_closed(place) || self.excluded_pools.contains_key(&pool.name) {
            return Err(Reason::new(ReasonCode::PoolCordoned, pool.name.clone()));
        }
        self.check_share(buyer, place, servers, (from, until))?;

        let size = total_of(&class.per_server, servers);
        let own =
            self.calendar.bookings.values().filter(|it| it.buyer == buyer && it.from() < until && from < it.until());
        let booked = own.fold(size, |sum, booking| sum.saturating_add(&booking.size()));
        self.check_booked_quota(buyer, &booked, from.0.saturating_sub(now.wall.0))?;
        // A tariff's price is the mean over its periods, so that a booking costs what runs would.
        let (mut at, mut sum) = (from, 0_u128);
        let mut first_rate = None;
        let mut is_average = false;
        while at < until {
            let change = self.schedule_of(&pool.name).map_or(until, |schedule| schedule.rate_at(at).1);
            let ms = change.0.saturating_sub(at.0).max(60_000).min(until.0 - at.0);
            let rate = self.scheduled_price(pool, class, buyer, &size, (at, ms));
            let rate = rate.unwrap_or_else(|| pool.price.hour_micro(&size));
            is_average |= *first_rate.get_or_insert(rate) != rate;
            sum += u128::from(rate) * u128::from(ms);
            at.0 += ms;
        }

        if sum == 0 && buyer != self.me && !self.booking_terms(&pool.name).allow_unpriced {
            return refuse(format!("pool {} has no price, so other regions cannot book it", pool.name));
        }
        Ok(BookedPeriod { from, until, price_hour_micro: sum.div_ceil(duration_ms.into()) as u64, is_average })
    }

    fn booking(
        &self,
        id: TaskId,
        buyer: MemberId,
        place: Place,
        servers: BTreeSet<u32>,
        period: BookedPeriod,
    ) -> Booking {
        let pool = self.capacity.pool(place.0);
        let class = &pool.classes[usize::from(place.1)];
        Booking {
            id,
            buyer,
            provider: self.me,
            pool: pool.name.clone(),
            class: class.name.clone(),
            chip_model: class.chip.as_ref().map(|chip| chip.model.clone()),
            server: class.per_server,
            servers,
            currency: pool.price.currency.clone(),
            periods: vec![period],
            is_cancelled: false,
            terms: Some(self.cancellation_terms(place, buyer)),
            cancellation: None,
            pseudonym: None,
        }
    }

    pub(in crate::negotiation) fn booking_offers(
        &self,
        now: Now,
        buyer: MemberId,
        query: &BookingQuery,
    ) -> Vec<Booking> {
        let offer = |place: Place| {
            let class = &self.capacity.pool(place.0).classes[usize::from(place.1)];
            let model = class.chip.as_ref().map(|chip| &chip.model);
            let for_chips = match (query.chips, class.per_server.chip_milli) {
                (0, _) => 0,
                (_, 0) => return None,
                (chips, each) => u32::try_from((u64::from(chips) * 1000).div_ceil(each)).ok()?,
            };
            let count = for_chips.max(query.servers).max(1);
            if count > class.servers || !(query.chip_models.is_empty() || query.chip_models.contains(model?)) {
                return None;
            }
            let (available, asked) = (self.availability(now, place), query.from.max(now.wall));
            let mut after_runs: Vec<Timestamp> = available.0.iter().map(|(_, free, _)| *free).collect();
            after_runs.sort_unstable();
            let after_runs = after_runs.into_iter().skip(count as usize - 1).filter(|free| *free > asked);
            let after_runs = after_runs.map(|free| Timestamp((free.0 / STEP_MS + 2).saturating_mul(STEP_MS)));
            let after_bookings = self.bookings_in(place).map(Booking::until).filter(|until| *until > asked);
            let starts: BTreeSet<Timestamp> = after_runs.chain(after_bookings).chain([asked]).collect();
            starts
                .into_iter()
                .take(STARTS_MAX)
                .find_map(|from| {
                    let until = Timestamp(from.0.saturating_add(query.duration_ms));
                    let servers: BTreeSet<u32> = available.free(from, until).take(count as usize).collect();
                    let is_for_sale = self.check_share(buyer, place, count, (from, until)).is_ok();
                    (is_for_sale && servers.len() == count as usize).then_some((servers, (from, until)))
                })
                .and_then(|(servers, span)| {
                    let period = self.period(now, buyer, (place, count), span).ok()?;
                    Some(self.booking(TaskId([0; 16]), buyer, place, servers, period))
                })
        };
        let pools = (0..=u16::MAX).zip(self.capacity.specs());
        pools
            .flat_map(|(at, pool)| (0..pool.classes.len() as u16).map(move |class| (at, class)))
            .filter_map(offer)
            .collect()
    }

    pub(in crate::negotiation) fn sell_booking(
        &mut self,
        now: Now,
        buyer: MemberId,
        order: &BookingOrder,
    ) -> Result<Booking, Reason> {
        let known = self.calendar.bookings.get(&order.id).cloned();
        let refuse = |code: ReasonCode, detail: String| Err(Reason::new(code, detail));
        match &known {
            Some(known) if known.buyer != buyer => return refuse(ReasonCode::NotPermitted, String::new()),
            Some(known) if order.until <= known.until() => return Ok(known.clone()),
            Some(known) if known.periods.len() >= PERIODS_MAX || known.is_over(now.wall) => {
                return refuse(ReasonCode::PolicyRefused, "the booking cannot be extended again".to_owned());
            }
            None if self.calendar.bookings.len() >= BOOKINGS_MAX => {
                return refuse(ReasonCode::PolicyRefused, format!("the region has sold {BOOKINGS_MAX} bookings"));
            }
            _ => {}
        }
        self.check_guest(Guest { origin: buyer, pseudonym: order.pseudonym }).map_err(|refusal| refusal.reason)?;

        let (pool, class) = known.as_ref().map_or((&order.pool, &order.class), |known| (&known.pool, &known.class));
        let Some(place) = self.place_of(pool, class) else {
            return refuse(ReasonCode::ChipUnavailable, "the region has no such pool and server class".to_owned());
        };
        let count = known.as_ref().map_or(order.servers.max(1), |known| known.servers.len() as u32);
        let from = known.as_ref().map_or(order.from.max(now.wall), Booking::until);
        let period = self.period(now, buyer, (place, count), (from, order.until))?;
        let currency = self.capacity.pool(place.0).price.currency.clone();
        let is_same_currency = currency == order.currency && known.as_ref().is_none_or(|it| it.currency == currency);
        if period.price_hour_micro > order.price_hour_micro_max || (period.price_hour_micro > 0 && !is_same_currency) {
            let price = price_in_words(period.price_hour_micro, &currency);
            return refuse(ReasonCode::BudgetExceeded, format!("the price is {price}"));
        }

        // An extension keeps the terms of its booking.
        let terms = self.cancellation_terms(place, buyer);
        if known.is_none() && order.terms_max.is_some_and(|limit| !terms.is_within(&limit)) {
            return refuse(
                ReasonCode::PolicyRefused,
                "the pool's terms of cancellation have become stricter".to_owned(),
            );
        }

        // An extension keeps its servers, even one that is out of service for now.
        let available = self.availability(now, place);
        let is_taken = |server: &u32| {
            let is_sold = |it: &Booking| it.servers.contains(server) && it.from() < order.until && from < it.until();
            self.bookings_in(place).any(is_sold)
        };
        let servers: BTreeSet<u32> = match &known {
            Some(known) => known.servers.iter().copied().filter(|server| !is_taken(server)).collect(),
            None => self.choose_servers(place, order, buyer, available.free(from, order.until).collect()),
        };
        if servers.len() < count as usize {
            let detail = format!("{} of the {count} servers are free for that time", servers.len());
            return refuse(ReasonCode::NoCapacityNow, detail);
        }
        let price = period.price_after(from);
        if let Some(left) = self.buyer_funds.get_mut(&buyer).and_then(|funds| funds.get_mut(&currency)) {
            if *left < price {
                let [left, price] = [*left, price].map(|micro| amount_in_words(micro, &currency));
                let detail = format!("the prepaid balance and credit limit leave {left}, and this costs {price}");
                return refuse(ReasonCode::BudgetExceeded, detail);
            }
            *left -= price;
        }
        let booking = match known {
            Some(known) => Booking { periods: [&known.periods[..], &[period]].concat(), ..known },
            None => Booking {
                terms: order.terms_max.and(Some(terms)),
                pseudonym: order.pseudonym,
                ..self.booking(order.id, buyer, place, servers, period)
            },
        };
        self.calendar.bookings.insert(booking.id, booking.clone());
        self.note_bookings();
        Ok(booking)
    }

    /// The most suitable of the `free` servers for an order, within one network domain if one has enough.
    fn choose_servers(&self, place: Place, order: &BookingOrder, buyer: MemberId, mut free: Vec<u32>) -> BTreeSet<u32> {
        let count = order.servers.max(1) as usize;
        let special = self.suitabilities(place, order.id, buyer);
        free.sort_by_key(|server| special.get(server).copied().unwrap_or(Suitability::Plain));

        let domains = self.domains(place, order.servers).unwrap_or_default();
        let within = |domain: &BTreeSet<u32>| -> BTreeSet<u32> {
            free.iter().copied().filter(|server| domain.contains(server)).take(count).collect()
        };
        let choices = domains.iter().map(within).filter(|servers| servers.len() == count);
        let best = choices.min_by_key(|servers| servers.iter().filter(|server| special.contains_key(server)).count());
        best.unwrap_or_else(|| free.into_iter().take(count).collect())
    }

    pub(in crate::negotiation) fn repair_bookings(&mut self, now: Now) -> Vec<Booking> {
        self.note_booked_outages(now);

        let mut repaired = Vec::new();
        for mut booking in self.calendar.bookings.values().cloned().collect::<Vec<_>>() {
            let Some(place) = self.place_of(&booking.pool, &booking.class) else { continue };
            let servers = self.better_servers(now, place, &booking);

            if servers != booking.servers && !booking.is_over(now.wall) {
                booking.servers = servers;
                self.calendar.bookings.insert(booking.id, booking.clone());
                self.note_bookings();
                repaired.push(booking);
            }
        }
        repaired
    }

    fn note_booked_outages(&mut self, now: Now) {
        let mut outages = BTreeMap::new();
        for booking in self.calendar.bookings.values() {
            let Some(place) = self.place_of(&booking.pool, &booking.class) else { continue };
            for server in booking.servers.iter().filter(|server| !self.is_in_service(place, **server)) {
                let key = (booking.id, *server);
                outages.insert(key, self.calendar.booked_outages.get(&key).copied().unwrap_or(now.mono));
            }
        }
        self.calendar.booked_outages = outages;
    }

    /// A booking's servers, after exchanging idle ones for free ones that suit it better.
    fn better_servers(&self, now: Now, place: Place, booking: &Booking) -> BTreeSet<u32> {
        let special = self.suitabilities(place, booking.id, booking.buyer);
        let suitability = |server: u32| special.get(&server).copied().unwrap_or(Suitability::Plain);
        let as_held = |server: u32| match suitability(server) {
            Suitability::Needed => Suitability::Needed,
            // The booking stays with its volumes through a reboot, unless a task could use a spare meanwhile.
            Suitability::HasBuyersVolumes if !self.is_awaited(booking) => Suitability::Plain,
            _ if !self.is_in_service(place, server) => Suitability::OutOfService,
            Suitability::NeededByOthers => Suitability::NeededByOthers,
            _ => Suitability::Plain,
        };

        let mut servers = booking.servers.clone();
        let mut held: BTreeSet<(Suitability, u32)> = servers.iter().map(|server| (as_held(*server), *server)).collect();
        let is_any_needed = special.values().any(|it| *it == Suitability::Needed);
        if !is_any_needed && held.iter().all(|(it, _)| *it == Suitability::Plain) {
            return servers;
        }

        // A server stays while the booking's runs use it, even if it is being drained.
        let used = self.booked_in_use(now, place);
        let gangs =
            self.calendar.gangs.values().map(|wait| &wait.gang).filter(|gang| gang.kept.booking == Some(booking.id));
        let kept: BTreeSet<u32> = gangs.flat_map(|gang| gang.kept.servers.iter().copied()).collect();
        held.retain(|(it, server)| {
            !used.contains(server) && (*it == Suitability::OutOfService || !kept.contains(server))
        });

        let spares = self.spare_servers(now, booking);
        let domains = self.domains(place, booking.servers.len() as u32).unwrap_or_default();
        for (current, old) in held.into_iter().rev() {
            // A booked run would lock others out of a spare's volumes for weeks, which a reboot does not justify.
            let outage = self.calendar.booked_outages.get(&(booking.id, old));
            let may_return = outage.is_some_and(|since| now.mono.since_ms(*since) < REBOOT_MS);

            let is_far = |new: u32| domains.iter().any(|domain| domain.contains(&old) != domain.contains(&new));
            let better = spares
                .iter()
                .copied()
                .filter(|new| !servers.contains(new) && suitability(*new) < current)
                .filter(|new| !may_return || suitability(*new) <= Suitability::Plain)
                .filter(|new| current == Suitability::OutOfService || !is_far(*new))
                .min_by_key(|new| (is_far(*new), !kept.contains(new), suitability(*new)));

            if let Some(new) = better {
                servers.remove(&old);
                servers.insert(new);
            }
        }
        servers
    }

    /// The servers of a class on which tasks of bookings run.
    fn booked_in_use(&self, now: Now, place: Place) -> BTreeSet<u32> {
        self.tenants(now.mono, place).iter().filter(|tenant| tenant.is_booked).map(|tenant| tenant.server).collect()
    }

    /// The servers that could replace one of a booking's.
    pub fn spare_servers(&self, now: Now, booking: &Booking) -> Vec<u32> {
        let Some(place) = self.place_of(&booking.pool, &booking.class) else { return Vec::new() };
        self.availability(now, place).free(booking.from().max(now.wall), booking.until()).collect()
    }

    /// The number of a booking's servers that its tasks cannot use now.
    pub fn missing_servers(&self, now: Now, booking: &Booking) -> usize {
        let Some(place) = self.place_of(&booking.pool, &booking.class) else { return booking.servers.len() };

        // In a closed pool, runs continue and no others start.
        let usable = if self.is_closed(place) { self.booked_in_use(now, place) } else { booking.servers.clone() };
        booking.servers.iter().filter(|server| !usable.contains(server) || !self.is_in_service(place, **server)).count()
    }
}
