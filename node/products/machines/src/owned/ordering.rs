//! Orders a new machine: asks all regions for offers, and takes the best one that its provider confirms.

use super::{Machines, Owned, invalid};
use crate::protocol::{Action, Creation, OFFERS, Offer, Query, Status, new_id};
use crate::{boot, refused, terms, words};
use consensus_core::admission::Pseudonym;
use consensus_core::negotiation::MachineNeed;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::{ChipRequest, is_volume_name};
use futures::future::join_all;
use node_api::access::Owner;
use node_api::machines::{NewMachine, RentedMachine};
use node_api::problem::{ApiError, Code};
use node_api::quotes::QuotedOffer;
use node_api::spending::SpendKind;
use node_api::time::now;
use node_tasks::spending::Spend;
use std::collections::BTreeMap;

/// How many offers are tried if their providers refuse the order.
const ATTEMPTS_MAX: usize = 3;
/// How many regions' reasons an error names.
const NAMED_MAX: usize = 12;

pub(super) fn check_amounts(cpu_milli: Option<u64>, memory_bytes: Option<u64>) -> Result<(), ApiError> {
    if cpu_milli == Some(0) {
        return Err(invalid("cpu_milli", "expected more than 0"));
    }
    if memory_bytes.is_some_and(|bytes| bytes < 1 << 20) {
        return Err(invalid("memory_bytes", "expected at least 1 MiB; is the unit missing?"));
    }
    Ok(())
}

/// Sorts offers, the best first. Exchange rates are unknown, so a price counts against the lowest in its currency.
fn rank(offers: &mut [(MemberId, Offer)], me: MemberId) {
    let kind = |offer: &Offer| {
        let wastes_chips = offer.price.size.chip_milli == 0 && offer.place.chip_model.is_some();
        (offer.lead_time_s.is_some(), offer.is_image_unlisted, wastes_chips)
    };

    let mut lowest = BTreeMap::new();
    for (_, offer) in offers.iter() {
        let price = lowest.entry((kind(offer), offer.price.currency.clone())).or_insert(u64::MAX);
        *price = offer.price.running_micro.min(*price);
    }

    offers.sort_by_cached_key(|(member, offer)| {
        let lowest = lowest[&(kind(offer), offer.price.currency.clone())];
        let excess_ppm = u128::from(offer.price.running_micro - lowest) * 1_000_000 / u128::from(lowest.max(1));
        (kind(offer), excess_ppm, offer.price.running_micro > 0, *member != me, offer.lead_time_s)
    });
}

fn spend_of(owner: &Owner<'_>, name: &str, offer: &Offer) -> Spend {
    let mut spend = Spend::of(owner, SpendKind::Machine, name);
    spend.rent(&offer.price.currency, offer.price.running_micro);
    spend
}

impl Machines {
    /// Reads a request for chips, such as `H800:8`.
    pub(super) async fn chips(&self, text: &str) -> Result<MachineNeed, ApiError> {
        let request = ChipRequest::parse(text).map_err(|why| invalid("gpus", why))?;
        let mut need =
            MachineNeed { chip_milli: request.chip_milli(), chip_kind: request.kind, ..MachineNeed::default() };
        let Some(model) = request.model.clone() else { return Ok(need) };

        let models = self.parts.negotiation.inspect(move |machine| {
            request.models(machine.directory().dictionary()).into_iter().map(str::to_owned).collect()
        });
        need.chip_models = models.await?;
        if need.chip_models.is_empty() {
            let error = invalid("gpus", format!("{model:.64} is no chip model that the dictionary knows"));
            return Err(error.hint("`causeway gpus` shows the models on offer."));
        }
        Ok(need)
    }

    /// The name by which providers know a user. Each call keeps it resolvable for another retention period.
    pub(super) fn pseudonym_of(&self, owner: Owner<'_>) -> Result<Option<Pseudonym>, Reason> {
        Ok(self.parts.negotiation.pseudonyms().of_user(owner).map_err(crate::failed)?.pseudonym)
    }

    async fn query_for(&self, owner: &Owner<'_>, new: &NewMachine) -> Result<Query, ApiError> {
        check_amounts(new.cpu_milli, new.memory_bytes)?;
        if let Some(image) = &new.image {
            terms::check_image_name("image", image).map_err(ApiError::field)?;
        }
        if new.pool.as_ref().is_some_and(|pool| pool.len() > 256) {
            return Err(invalid("pool", "expected at most 256 bytes"));
        }

        let chips = match &new.gpus {
            Some(text) => self.chips(text).await?,
            None => MachineNeed::default(),
        };
        let storage_bytes = new.storage_bytes.unwrap_or(0);
        let need = MachineNeed { cpu_milli: new.cpu_milli, memory_bytes: new.memory_bytes, storage_bytes, ..chips };
        Ok(Query { need, image: new.image.clone(), pool: new.pool.clone(), pseudonym: self.pseudonym_of(*owner)? })
    }

    /// The regions that may provide a project's machine.
    fn providers(&self, project: &str, region: Option<&str>) -> Result<Vec<MemberId>, ApiError> {
        let members = self.parts.members.load();
        let policy = self.policy(project)?;

        let Some(region) = region else {
            let me = self.parts.mesh.me();
            let others = members.iter().filter(|(member, known)| known.active && **member != me);
            let all = std::iter::once(me).chain(others.map(|(member, _)| *member));
            return Ok(all.filter(|member| policy.allows_provider(*member)).collect());
        };

        let named = members.iter().filter(|(_, known)| known.place.region.as_str() == region);
        let Some((member, known)) = named.max_by_key(|(_, known)| known.active) else {
            return Err(invalid("region", format!("there is no region {region:.64?}; see `causeway member list`")));
        };
        if !known.active && *member != self.parts.mesh.me() {
            return Err(ApiError::new(Code::Refused, format!("{region} is suspended, or has left the federation")));
        }
        policy.check_provider(*member)?;
        Ok(vec![*member])
    }

    /// All offers, the best first. Without any, the error has each region's reasons.
    async fn offers(&self, members: Vec<MemberId>, query: &Query) -> Result<Vec<(MemberId, Offer)>, ApiError> {
        let calls = members.iter().map(|member| self.parts.mesh.call(OFFERS, *member, query));
        let responses = join_all(calls).await;

        let mut offers = Vec::new();
        let mut refusals = Vec::new();
        for (member, response) in members.into_iter().zip(responses) {
            match response {
                Ok(response) => {
                    offers.extend(response.offers.into_iter().map(|offer| (member, offer)));
                    refusals.push((member, response.refusals));
                }
                Err(error) => refusals.push((member, vec![self.no_response(member, &error)])),
            }
        }

        if offers.is_empty() {
            return Err(self.without_offers(refusals, query));
        }
        rank(&mut offers, self.parts.mesh.me());
        Ok(offers)
    }

    fn without_offers(&self, mut refusals: Vec<(MemberId, Vec<Reason>)>, query: &Query) -> ApiError {
        refusals.retain(|(_, reasons)| !reasons.is_empty());
        refusals.sort_by_key(|(_, reasons)| reasons[0].code == ReasonCode::ChipUnavailable);

        let Some(code) = refusals.first().map(|(_, reasons)| reasons[0].code) else {
            let pool = query.pool.as_ref().map_or("a pool".to_owned(), |name| format!("a pool {name:.64}"));
            let detail = format!("no region that the project may use has {pool} whose platform provisions machines");
            let hint = "OpenStack, vSphere, REST and manual pools do. `causeway pool list` shows the pools.";
            return ApiError::new(Code::Refused, detail).reason(ReasonCode::BackendUnsupported).hint(hint);
        };

        let describe = |(member, reasons): &(MemberId, Vec<Reason>)| {
            let reasons: Vec<String> = reasons.iter().map(words).collect();
            format!("{}: {}", self.parts.members.region(*member), reasons.join(", and "))
        };
        let named: Vec<String> = refusals.iter().take(NAMED_MAX).map(describe).collect();
        let error = ApiError::new(Code::Refused, format!("no region offers such a machine. {}", named.join("; ")));
        error.reason(code).hint("`causeway pool list` shows the pools and what is free.")
    }

    fn check_name(&self, project: &str, name: &str) -> Result<(), ApiError> {
        if !is_volume_name(name) {
            return Err(invalid("name", "1 to 32 of a-z, 0-9 and -, beginning with a letter and not ending with -"));
        }

        let Ok(other) = self.find(project, name) else { return Ok(()) };
        let detail = format!("project {project} already has a machine {name}, which is {}", other.state().name());
        let hint = format!("See `causeway machine status {name}`. Delete it, or choose another name.");
        Err(ApiError::new(Code::Conflict, detail).hint(hint))
    }

    /// Keeps the offers that cost no more than the quoted one, with those of its pool first.
    fn keep_quoted(&self, offers: &mut Vec<(MemberId, Offer)>, quoted: &QuotedOffer) -> Result<(), ApiError> {
        offers.retain(|(_, offer)| quoted.covers(&offer.price.currency, offer.price.running_micro));
        offers.sort_by_cached_key(|(member, offer)| {
            self.parts.members.region(*member) != quoted.region || offer.place.pool != quoted.pool
        });

        if offers.is_empty() {
            let detail = format!("the quoted offer is gone (quoted: {}; now: only higher prices)", quoted.in_words());
            return Err(Reason::new(ReasonCode::PlanChanged, detail).into());
        }
        Ok(())
    }

    /// Orders a machine. If its region does not confirm the order, that is repeated in the background.
    pub(crate) async fn create(
        &self,
        owner: &Owner<'_>,
        new: &NewMachine,
        quoted: Option<&QuotedOffer>,
        is_dry_run: bool,
    ) -> Result<RentedMachine, ApiError> {
        self.parts.negotiation.check_open()?;
        self.check_name(owner.project, &new.name)?;
        let ssh_keys = boot::public_keys(&new.ssh_keys).map_err(ApiError::field)?;
        let may_shrink = new.cpu_milli.is_none() && new.memory_bytes.is_none();
        let creation = Creation { image: new.image.clone(), ssh_keys, may_shrink };

        let query = self.query_for(owner, new).await?;
        self.parts.negotiation.release_holds(owner.user, None).await;

        let mut offers = self.offers(self.providers(owner.project, new.region.as_deref())?, &query).await?;
        if let Some(quoted) = quoted {
            self.keep_quoted(&mut offers, quoted)?;
        }

        // A hard budget in one currency rules out the offers in any other.
        let mut first_error = None;
        let mut attempts = 0;
        for (member, offer) in offers {
            let spend = spend_of(owner, &new.name, &offer);
            let allowed = match self.parts.negotiation.estimate(&spend).await.refusal {
                Some(detail) => Err(refused(Reason::new(ReasonCode::BudgetExceeded, detail))),
                None => self.check_quota(owner.project, offer.price.size).await,
            };
            if let Err(error) = allowed {
                first_error.get_or_insert(error);
                continue;
            }

            let mut owned = ordered(owner, new, member, offer);
            owned.ask(Action::Create(creation.clone()), now());
            if is_dry_run {
                return Ok(self.view(&owned));
            }

            match self.place(owned, &spend).await? {
                Ok(view) => return Ok(view),
                Err(reason) => first_error.get_or_insert(refused(reason)),
            };
            attempts += 1;
            if attempts == ATTEMPTS_MAX {
                break;
            }
        }
        Err(first_error.unwrap_or_else(|| ApiError::new(Code::Refused, "no region offers such a machine")))
    }

    /// The inner error is the provider's refusal, which leaves no record.
    async fn place(&self, mut owned: Owned, spend: &Spend) -> Result<Result<RentedMachine, Reason>, ApiError> {
        let mut reservation = {
            let _turn = self.owned.turn(owned.id).await;
            let _admitting = self.hosting.admitting.lock().await;
            self.check_name(&owned.project, &owned.name)?;
            self.check_quota(&owned.project, owned.claim()).await?;

            let reservation = self.parts.negotiation.reserve(spend).await?;
            owned.progress.hold.clone_from(&reservation.hold);
            self.save(&mut owned).await?;
            reservation
        };
        self.label(&owned).await?;

        let owned = self.send(owned.id).await.unwrap_or(owned);
        if let Some(reason) = owned.refusal.clone().filter(|_| owned.was_refused()) {
            let _turn = self.owned.turn(owned.id).await;
            self.owned.remove(owned.id).await?;
            return Ok(Err(reason));
        }

        reservation.confirm();
        Ok(Ok(self.view(&owned)))
    }

    /// Gives billing the machine's name and user, for its receipts.
    pub(super) async fn label(&self, owned: &Owned) -> Result<(), ApiError> {
        let Some(accounts) = &self.parts.accounts else { return Ok(()) };
        accounts.label_volume(owned.id, &owned.name, &owned.created_by).await
    }
}

fn ordered(owner: &Owner<'_>, new: &NewMachine, member: MemberId, offer: Offer) -> Owned {
    let Offer { place, price, lead_time_s, .. } = offer;
    let status = Status { claim: price.size, place, price, image: new.image.clone(), ..Status::default() };
    Owned { lead_time_s, ..Owned::new(new_id(), owner, &new.name, member, status, now()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Price;

    fn offer(member: u64, running_micro: u64, currency: &str) -> (MemberId, Offer) {
        let price = Price { running_micro, currency: currency.to_owned(), ..Price::default() };
        (MemberId(member), Offer { price, ..Offer::default() })
    }

    fn ranked(mut offers: Vec<(MemberId, Offer)>) -> Vec<u64> {
        rank(&mut offers, MemberId(1));
        offers.iter().map(|(member, _)| member.0).collect()
    }

    #[test]
    fn prices_are_compared_only_within_a_currency_and_the_own_region_breaks_ties() {
        assert_eq!(ranked(vec![offer(1, 30, "CNY"), offer(2, 20, "CNY"), offer(3, 25, "CNY")]), [2, 3, 1]);
        assert_eq!(ranked(vec![offer(2, 3, "EUR"), offer(1, 20, "CNY")]), [1, 2]);
    }

    #[test]
    fn a_work_order_comes_last_however_cheap_it_is() {
        let mut manual = offer(1, 1, "CNY");
        manual.1.lead_time_s = Some(86_400);
        assert_eq!(ranked(vec![manual, offer(2, 50, "CNY")]), [2, 1]);
    }
}
