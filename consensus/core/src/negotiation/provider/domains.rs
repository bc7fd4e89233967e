//! Keeps each gang within one network domain, in the server classes that have several.

use super::{Provider, Refusal};
use crate::negotiation::capacity::{Placement, Seat};
use crate::negotiation::cause::Cause;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use std::collections::BTreeSet;

impl Provider {
    /// The sets of servers of which a task must use only one, if there is such a limit.
    pub(super) fn domains(&self, (pool, class): (u16, u16), ranks: u32) -> Option<&[BTreeSet<u32>]> {
        let pool = (ranks > 1).then_some(self.capacity.pool(pool))?;
        self.details.get(&pool.name)?.domains.get(&pool.classes[usize::from(class)].name).map(Vec::as_slice)
    }

    /// Refuses a gang that is larger than every domain.
    pub(super) fn check_domains(&self, place: (u16, u16), ranks: u32) -> Result<(), Refusal> {
        let largest = self.domains(place, ranks).map(|domains| domains.iter().map(BTreeSet::len).max().unwrap_or(0));
        let Some(servers) = largest.filter(|servers| *servers < ranks as usize) else { return Ok(()) };
        let pool = &self.capacity.pool(place.0).name;
        let detail = format!("the largest network domain of pool {pool} has {servers} servers for {ranks} ranks");
        Err(Refusal::new(Reason::new(ReasonCode::ShapeTooLarge, detail), 0).because(Cause::PoolLimit))
    }

    /// The best of the `allowed` servers that have `each` free. A gang takes the smallest domain that has room.
    pub(super) fn would_take(
        &self,
        place: (u16, u16),
        (each, ranks): (&Quantity, u32),
        allowed: &dyn Fn(u32) -> bool,
    ) -> Option<(Placement, Vec<Seat>)> {
        let among =
            |allowed: &dyn Fn(u32) -> bool| self.capacity.would_take_among(place.0, place.1, each, ranks, allowed);
        let Some(domains) = self.domains(place, ranks) else { return among(allowed) };
        let mut domains: Vec<&BTreeSet<u32>> = domains.iter().collect();
        domains.sort_by_key(|servers| servers.len());
        domains.into_iter().find_map(|servers| among(&|server| servers.contains(&server) && allowed(server)))
    }

    /// The first `ranks` of `choices` that are in one domain.
    pub(super) fn first_together<T>(
        &self,
        place: (u16, u16),
        ranks: u32,
        choices: Vec<T>,
        server_of: impl Fn(&T) -> u32,
    ) -> Option<Vec<T>> {
        let domains = self.domains(place, ranks);
        let mut chosen: Vec<Vec<T>> = (0..domains.map_or(1, <[_]>::len)).map(|_| Vec::new()).collect();
        for choice in choices {
            let server = server_of(&choice);
            let Some(at) = domains.map_or(Some(0), |all| all.iter().position(|it| it.contains(&server))) else {
                continue;
            };
            chosen[at].push(choice);
            if chosen[at].len() == ranks as usize {
                return Some(chosen.swap_remove(at));
            }
        }
        None
    }
}
