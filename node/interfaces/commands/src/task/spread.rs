//! Divides a request for more chips than one server has, such as `H800:64`, among whole servers.

use cpi::dictionary::Dictionary;
use cpi::task::ChipRequest;
use node_api::pools::{ClassView, PoolView};

/// A request for up to this many chips always means one server.
const USUAL_SERVER_CHIPS: u32 = 8;
/// While no suitable server is known, a request for up to this many may still mean one.
const LARGEST_SERVER_CHIPS: u32 = 16;

/// A number of servers with the same number of chips.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Spread {
    pub servers: u32,
    pub chips_each: u32,
}

impl Spread {
    /// Whether the request is so large that [`Self::of`] may divide it.
    pub fn may_apply(request: &ChipRequest) -> bool {
        request.count > Some(USUAL_SERVER_CHIPS)
    }

    /// The fewest servers of one class that have exactly the requested chips. A class with enough servers comes first.
    /// `None` if one server has them all, or if no number of servers does.
    pub fn of<'a>(
        request: &ChipRequest,
        pools: impl Iterator<Item = &'a PoolView>,
        dictionary: &Dictionary,
    ) -> Option<Self> {
        let total = request.count.filter(|_| Self::may_apply(request))?;
        let divide = |chips_each: u32| {
            total.is_multiple_of(chips_each).then(|| Self { servers: total / chips_each, chips_each })
        };

        let models = request.models(dictionary);
        let classes = pools.flat_map(|pool| &pool.classes);
        let classes: Vec<&ClassView> = classes.filter(|class| has_requested_chips(class, request, &models)).collect();
        if classes.is_empty() {
            return divide(USUAL_SERVER_CHIPS).filter(|_| total > LARGEST_SERVER_CHIPS);
        }
        if classes.iter().any(|class| whole_chips(class) >= total) {
            return None;
        }

        let candidates = classes.iter().filter_map(|class| Some((class.servers, divide(whole_chips(class))?)));
        let best = candidates.min_by_key(|(available, spread)| (*available < spread.servers, spread.servers));
        best.map(|(_, spread)| spread)
    }

    /// The part of `request` that each server gets.
    pub fn per_server(self, request: ChipRequest) -> ChipRequest {
        ChipRequest { count: Some(self.chips_each), ..request }
    }
}

/// Whether a class has chips of the requested kind and, if the request names a model, of one of its `models`.
pub(crate) fn has_requested_chips(class: &ClassView, request: &ChipRequest, models: &[&str]) -> bool {
    (request.model.is_none() || models.contains(&class.chip_model.as_deref().unwrap_or_default()))
        && request.kind.is_none_or(|kind| class.chip_kind.as_deref() == Some(kind.code()))
}

fn whole_chips(class: &ClassView) -> u32 {
    u32::try_from(class.per_server.chip_milli / 1000).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Each class is a number of servers and the H800s in each. So is the result.
    fn spread(chips: &str, classes: &[(u32, u64)]) -> Option<(u32, u32)> {
        let class = |(servers, chips): &(u32, u64)| {
            json!({
                "chip_model": "NVH800S80", "chip_kind": "GPU",
                "servers": servers, "per_server": { "chip_milli": chips * 1000 },
            })
        };
        let pool: PoolView =
            crate::tests::complete(json!({ "classes": classes.iter().map(class).collect::<Vec<_>>() }));
        let spread = Spread::of(&ChipRequest::parse(chips).unwrap(), std::iter::once(&pool), &Dictionary::latest())?;
        Some((spread.servers, spread.chips_each))
    }

    #[test]
    fn a_large_request_takes_the_fewest_servers_of_a_class_that_has_enough() {
        assert_eq!(spread("H800:64", &[(20, 4), (8, 8), (1, 7), (1, 0)]), Some((8, 8)));
        assert_eq!(spread("H800:64", &[(20, 4), (7, 8)]), Some((16, 4)));
        assert_eq!(spread("64", &[(4, 16)]), Some((4, 16)));
        assert_eq!(spread("H800:16", &[(1, 8)]), Some((2, 8)));
        assert_eq!(spread("H800:12", &[(9, 8)]), None);
    }

    #[test]
    fn a_request_that_may_mean_one_server_is_not_divided() {
        assert_eq!(spread("H800:16", &[(9, 8), (1, 16)]), None);
        assert_eq!(spread("H800:8", &[(9, 4)]), None);
        assert_eq!(spread("H800:16", &[]), None);
    }

    #[test]
    fn unknown_servers_are_taken_to_have_eight_chips() {
        assert_eq!(spread("A100:64", &[(20, 4)]), Some((8, 8)));
    }
}
