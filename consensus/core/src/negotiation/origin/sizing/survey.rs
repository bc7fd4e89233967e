//! Lists the server classes that could run a task, so that its origin can choose what to build its environment for.

use crate::negotiation::Negotiator;
use crate::negotiation::need::{Need, Preferences};
use crate::negotiation::ranking::judge::{Refusal, VariantShapes, fit, judge};
use crate::negotiation::ranking::rank::rank_with;
use crate::negotiation::ranking::request::RankingRequest;
use crate::negotiation::ranking::verdict::verdict;
use crate::negotiation::region::{Region, Wanted};
use crate::negotiation::shape::ClassLookup;
use crate::negotiation::volumes::pin_of;
use cpi::ids::{MemberId, RegionName};
use cpi::reason::Reason;
use cpi::resource::{ChipModel, Quantity};
use cpi::task::TaskDocument;
use cpi::task::job::{Architecture, JobFeatures};

/// A server class that can run a task, now or later.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SuitableClass {
    /// The region that has it.
    pub region: RegionName,
    /// The default image of its pool.
    pub default_image: Option<String>,
    /// Its architecture.
    pub architecture: Architecture,
    /// The major version of CUDA that its driver supports, if that is known.
    pub cuda: Option<u8>,
    /// Its accelerator.
    pub chip: Option<ChipModel>,
    /// One empty server.
    pub per_server: Quantity,
    /// Its place among the classes that have room now, from 0. `None` if it has no room.
    pub rank: Option<usize>,
}

impl Negotiator {
    /// The classes that suit a task of `project`, the best first. Fails with the reason if there are none.
    pub fn suitable_classes(
        &self,
        project: &str,
        task: &TaskDocument,
        need: &Need,
        wishes: &Preferences,
    ) -> Result<Vec<SuitableClass>, Reason> {
        let origin = &self.origin;
        let booked = task.job.booking.as_deref().and_then(|name| origin.booking_pin(project, name));
        let is_booked = booked.is_some();
        let pin = booked.or_else(|| pin_of(task)).unwrap_or_default();
        let request = RankingRequest { scores: &pin, is_booked, verbose: true, ..origin.sizing_request(need, wishes) };
        let features = task.features();

        let ranking = rank_with(&request, features, origin.directory.iter());
        let mut ranked = Vec::new();
        for candidate in &ranking.candidates {
            ranked.extend(candidate.targets.iter().map(|target| (candidate.member, target)));
        }

        let mut classes = Vec::new();
        for (member, region) in origin.directory.iter() {
            for wanted in fitting(&request, features, *member, region) {
                let rank = ranked.iter().position(|(of, target)| {
                    of == member && target.pool == wanted.pool.name && target.class == wanted.class.name
                });
                let software = region.software(&wanted.pool.name);
                classes.push(SuitableClass {
                    region: region.place.region.clone(),
                    default_image: software.and_then(|software| software.default_image.clone()),
                    architecture: software.map(|it| it.architecture(&wanted.class.name)).unwrap_or_default(),
                    cuda: software.and_then(|it| it.cuda.get(wanted.class.name.as_str()).copied()),
                    chip: wanted.class.chip.clone(),
                    per_server: wanted.class.per_server,
                    rank,
                });
            }
        }

        classes.sort_by_key(|class| class.rank.unwrap_or(usize::MAX));
        if classes.is_empty() { Err(verdict(&ranking.refusals)) } else { Ok(classes) }
    }
}

/// The classes of a region that a task fits, apart from obstacles that pass.
fn fitting<'a>(
    request: &RankingRequest<'a>,
    features: JobFeatures,
    member: MemberId,
    region: &'a Region,
) -> Vec<Wanted<'a>> {
    let passes = |(_, reason): Refusal| reason.code.is_retryable();
    let quiet = RankingRequest { verbose: false, ..*request };
    if !judge(&quiet, features, &VariantShapes::default(), member, region).err().is_none_or(passes) {
        return Vec::new();
    }

    let mut found = Vec::new();
    for pool in region.digest.iter().flat_map(|digest| &digest.pools) {
        for class in &pool.classes {
            let mut variants = request.need.variants.iter().map(|way| Wanted::new(region, pool, class, way));
            let fits = |wanted: &Wanted<'_>| {
                fit(&quiet, features, region, wanted, ClassLookup::Nothing).err().is_none_or(passes)
            };
            found.extend(variants.find(fits));
        }
    }
    found
}
