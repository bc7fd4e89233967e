//! Admission and prices: of offers, and of orders that create, start or resize a machine.

use super::{Hosted, Hosting};
use crate::protocol::{Offer, Offers, Order, Place, Price, Query, growth};
use crate::terms::{self, Image};
use crate::{busy, of_growth};
use consensus_core::admission::Guest;
use consensus_core::negotiation::{MachineNeed, Negotiator, Target, in_words, price_in_words};
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{PoolSpec, Quantity, ServerClass};
use node_api::machines::{MachineState, MachineTerms};
use node_api::time::now;
use std::collections::BTreeMap;

const OFFERS_MAX: usize = 32;
const REFUSALS_MAX: usize = 3;

/// A new machine that a server class accepts.
pub(super) struct Admitted {
    pub offer: Offer,
    pub backend: String,
    pub image: Image,
    pub login: String,
}

/// A server class, and who asks for a machine in it.
struct Candidate<'a> {
    negotiator: &'a Negotiator,
    buyer: MemberId,
    pool: &'a PoolSpec,
    class: &'a ServerClass,
    terms: &'a MachineTerms,
}

impl<'a> Candidate<'a> {
    fn find(
        negotiator: &'a Negotiator,
        buyer: MemberId,
        place: &Place,
        terms: &'a MachineTerms,
    ) -> Result<Self, Reason> {
        let pool = negotiator.provider().capacity().specs().find(|pool| pool.name == place.pool);
        let class = pool.and_then(|pool| pool.classes.iter().find(|class| class.name == place.class));

        let Some((pool, class)) = pool.zip(class) else {
            let detail = format!("pool {:.64} has no servers of class {:.64} now", place.pool, place.class);
            return Err(Reason::new(ReasonCode::ChipUnavailable, detail));
        };
        Ok(Self { negotiator, buyer, pool, class, terms })
    }

    fn names(&self) -> (&str, &str) {
        (&self.pool.name, &self.class.name)
    }

    fn price(&self, size: Quantity) -> Price {
        let provider = self.negotiator.provider();
        let price_of = |quantity| provider.machine_price(self.buyer, (self.pool, self.class), &quantity, now());

        let running_micro = price_of(size);
        let storage_micro = price_of(Quantity { storage_bytes: size.storage_bytes, ..Quantity::default() });

        // A bare server from a work order cannot be stopped.
        let is_always_charged = self.terms.charge_stopped || provider.ready_in_ms(&self.pool.name).is_some();
        let stopped_micro = if is_always_charged { running_micro } else { storage_micro.min(running_micro) };
        Price { size, running_micro, stopped_micro, currency: self.pool.price.currency.clone() }
    }

    /// A manual pool is down without the runner gateway, which only its tasks need. Its backend checks the order again.
    fn check_room(&self, size: &Quantity) -> Result<(), Reason> {
        let provider = self.negotiator.provider();
        let checked = provider.check_machine_room(self.names(), size, size);
        let is_manual = provider.ready_in_ms(&self.pool.name).is_some();
        if !is_manual || !checked.as_ref().is_err_and(|reason| reason.code == ReasonCode::AdapterDown) {
            return checked;
        }

        let target =
            Target { variant: 0, pool: self.pool.name.as_str().into(), class: self.class.name.as_str().into() };
        let capacity = provider.capacity();
        if capacity.find(&target).and_then(|(pool, class)| capacity.would_take(pool, class, size)).is_some() {
            return Ok(());
        }
        let detail = format!("no server of pool {} has {} free", self.pool.name, in_words(size));
        Err(Reason::new(ReasonCode::NoCapacityNow, detail))
    }

    fn admit(&self, need: &MachineNeed, image: Option<&str>) -> Result<Admitted, Reason> {
        let provider = self.negotiator.provider();
        let pool = &self.pool.name;
        let is_guest = self.buyer != self.negotiator.me();

        let size = provider.machine_size(pool, self.class, need)?;
        if size.cpu_milli == 0 || size.memory_bytes == 0 {
            return Err(Reason::new(ReasonCode::InvalidTask, "a machine needs cores and memory"));
        }
        if is_guest && !self.terms.guests {
            let detail = format!(
                "pool {pool} rents no machines to other regions, until its operator runs \
                `causeway pool machines {pool} --guests yes`"
            );
            return Err(Reason::new(ReasonCode::PolicyRefused, detail));
        }

        if let Some(why) = provider.why_unisolated(pool, self.buyer) {
            let detail = format!("pool {pool} cannot isolate another region's machine: {why}");
            return Err(Reason::new(ReasonCode::PolicyRefused, detail));
        }

        provider.check_machine(self.buyer, self.names(), &size, now())?;
        provider.check_machine_priced(self.buyer, pool, &size, now())?;
        self.check_room(&size)?;
        let image = terms::image(self.terms, pool, image, is_guest)?;
        let price = self.price(size);
        provider.check_machine_funds(self.buyer, &price.currency, price.running_micro)?;

        let chip_model = self.class.chip.as_ref().map(|chip| chip.model.clone());
        let offer = Offer {
            place: Place { pool: pool.clone(), class: self.class.name.clone(), chip_model },
            price,
            lead_time_s: provider.ready_in_ms(pool).map(|ms| ms / 1000),
            is_image_unlisted: image.is_unlisted,
        };
        Ok(Admitted { offer, backend: self.pool.backend.clone(), image, login: self.terms.login.clone() })
    }
}

/// Refuses a price above the one that the owner has agreed to.
pub(super) fn check_agreed(price: &Price, agreed: &Price) -> Result<(), Reason> {
    if price.is_within(agreed) {
        return Ok(());
    }

    let detail = format!("the price has changed to {}", price_in_words(price.running_micro, &price.currency));
    Err(Reason::new(ReasonCode::OfferExpired, detail))
}

impl Hosting {
    /// The terms of the pools whose backends provision machines.
    fn renting_pools(&self) -> Result<BTreeMap<String, MachineTerms>, Reason> {
        let backends = self.parts.operations.plugins.backends();
        let provisions = |pool: &PoolSpec| backends.get(&pool.backend).is_some_and(|it| it.capabilities().provisions);

        let pools = backends.pools().into_iter().filter(provisions);
        pools.map(|pool| terms::of(&self.parts.records, &pool.name).map(|terms| (pool.name, terms))).collect()
    }

    pub(super) async fn offers(&self, buyer: MemberId, query: Query) -> Result<Offers, Reason> {
        self.parts.negotiation.check_open()?;
        if let Err(ban) = self.parts.guests.check(Guest { origin: buyer, pseudonym: query.pseudonym }) {
            return Ok(Offers { offers: Vec::new(), refusals: vec![ban] });
        }

        let mut pools = self.renting_pools()?;
        pools.retain(|name, _| query.pool.as_ref().is_none_or(|asked| asked == name));

        let results = self.parts.negotiation.inspect(move |negotiator| {
            let mut results = Vec::new();
            for pool in negotiator.provider().capacity().specs() {
                let Some(terms) = pools.get(&pool.name) else { continue };
                for class in &pool.classes {
                    let candidate = Candidate { negotiator, buyer, pool, class, terms };
                    results.push(candidate.admit(&query.need, query.image.as_deref()));
                }
            }
            results
        });

        let mut response = Offers::default();
        for result in results.await.map_err(busy)? {
            match result {
                Ok(admitted) => response.offers.push(admitted.offer),
                Err(reason) if response.refusals.contains(&reason) => {}
                Err(reason) => response.refusals.push(reason),
            }
        }

        response.offers.sort_by_key(|offer| (offer.lead_time_s.is_some(), offer.price.running_micro));
        response.offers.truncate(OFFERS_MAX);
        response.refusals.sort_by_key(|reason| reason.code == ReasonCode::ChipUnavailable);
        response.refusals.truncate(REFUSALS_MAX);
        Ok(response)
    }

    pub(super) async fn admit_order(
        &self,
        buyer: MemberId,
        order: &Order,
        image: Option<&str>,
    ) -> Result<Admitted, Reason> {
        self.parts.negotiation.check_open()?;
        self.parts.guests.check(Guest { origin: buyer, pseudonym: order.pseudonym })?;

        let place = order.place.clone();
        let gone = || Reason::new(ReasonCode::BackendUnsupported, format!("pool {:.64} rents no machines", place.pool));
        let terms = self.renting_pools()?.remove(&place.pool).ok_or_else(gone)?;

        let size = order.price.size;
        let need = MachineNeed {
            chip_models: place.chip_model.iter().cloned().collect(),
            chip_kind: None,
            chip_milli: size.chip_milli,
            cpu_milli: Some(size.cpu_milli),
            memory_bytes: Some(size.memory_bytes),
            storage_bytes: size.storage_bytes,
        };
        let image = image.map(str::to_owned);

        let admitted = self.parts.negotiation.inspect(move |negotiator| {
            Candidate::find(negotiator, buyer, &place, &terms)?.admit(&need, image.as_deref())
        });
        let admitted = admitted.await.map_err(busy)??;
        check_agreed(&admitted.offer.price, &order.price)?;
        Ok(admitted)
    }

    /// Checks that a server class takes new work from `buyer`, and that its quota has room for `added`.
    pub async fn check_open(&self, buyer: MemberId, place: &Place, added: Quantity) -> Result<(), Reason> {
        self.parts.negotiation.check_open()?;

        let place = place.clone();
        let checked = self.parts.negotiation.inspect(move |negotiator| {
            negotiator.provider().check_machine(buyer, (&place.pool, &place.class), &added, now())
        });
        checked.await.map_err(busy)?
    }

    /// Checks that a prepaid buyer can pay `added_micro` more in each hour of a day.
    async fn check_funds(&self, buyer: MemberId, currency: &str, added_micro: u64) -> Result<(), Reason> {
        let currency = currency.to_owned();
        let checked = self
            .parts
            .negotiation
            .inspect(move |negotiator| negotiator.provider().check_machine_funds(buyer, &currency, added_micro));
        checked.await.map_err(busy)?
    }

    pub async fn admit_start(&self, hosted: &Hosted) -> Result<(), Reason> {
        self.check_open(hosted.owner, &hosted.place, Quantity::default()).await?;

        let price = &hosted.price;
        self.check_funds(hosted.owner, &price.currency, price.running_micro.saturating_sub(price.stopped_micro)).await
    }

    /// Returns the price of a machine at another size. It may always shrink.
    pub async fn admit_resize(&self, hosted: &Hosted, size: Quantity) -> Result<Price, Reason> {
        let added = growth(&hosted.claim(), &size);
        if added != Quantity::default() {
            self.check_open(hosted.owner, &hosted.place, added).await.map_err(of_growth)?;

            let place = hosted.place.clone();
            let room = self.parts.negotiation.inspect(move |negotiator| {
                negotiator.provider().check_machine_room((&place.pool, &place.class), &size, &added)
            });
            room.await.map_err(busy)??;
        }

        let price = self.price(hosted.owner, &hosted.place, size).await?;
        if hosted.condition == MachineState::Ready {
            let added_micro = price.running_micro.saturating_sub(hosted.price.running_micro);
            self.check_funds(hosted.owner, &price.currency, added_micro).await?;
        }
        Ok(price)
    }

    /// The current price of a machine, whether or not its pool would accept it.
    pub async fn price(&self, buyer: MemberId, place: &Place, size: Quantity) -> Result<Price, Reason> {
        let terms = terms::of(&self.parts.records, &place.pool)?;
        let place = place.clone();

        let price = self
            .parts
            .negotiation
            .inspect(move |negotiator| Ok(Candidate::find(negotiator, buyer, &place, &terms)?.price(size)));
        price.await.map_err(busy)?
    }
}
