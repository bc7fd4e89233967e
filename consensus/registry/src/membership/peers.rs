//! Peer selection: a full mesh in a small federation; otherwise the required peers, the nearest ones and a random
//! sample.

use rand::{Rng, RngExt as _};
use std::collections::BTreeSet;

/// Maximum size of a node's peer table. A federation of up to this many members is a full mesh.
pub const PEERS_MAX: usize = 512;

/// Another member that may be chosen as a peer.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Candidate {
    /// Distance in any unit; infinite if not measured.
    pub distance: f32,
    /// Whether it is chosen regardless of distance. Nodes set this for peers that they chose before or are talking to.
    pub needed: bool,
}

/// Returns the indexes in `others` of the members to dial. If the federation, including this node, has at most `max`
/// members, that is all of them. Otherwise it is the needed ones, the `max / 4` nearest, and `max / 4` random ones,
/// which keep distant parts of the federation connected. The other half of `max` is left for inbound connections.
pub fn choose_peers<R: Rng>(others: &[Candidate], max: usize, rng: &mut R) -> Vec<usize> {
    if others.len() < max || others.is_empty() {
        return (0..others.len()).collect();
    }
    let mut order: Vec<usize> = (0..others.len()).collect();
    let quarter = (max / 4).max(1);
    let nearest = quarter.min(order.len());
    if nearest < order.len() {
        order.select_nth_unstable_by(nearest, |a, b| others[*a].distance.total_cmp(&others[*b].distance));
    }
    let mut chosen: Vec<usize> = (0..others.len()).filter(|at| others[*at].needed).collect();
    chosen.extend_from_slice(&order[..nearest]);
    chosen.extend((0..quarter).map(|_| order[rng.random_range(0..order.len())]));
    let mut seen = BTreeSet::new();
    chosen.retain(|at| seen.insert(*at));
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng as _;
    use rand_chacha::ChaCha8Rng;

    /// Members on a line, as seen from `me`. Indexes after `me` are shifted down by one.
    fn others(me: usize, count: usize, voters: &[usize]) -> Vec<Candidate> {
        let others = (0..count).filter(|other| *other != me);
        others.map(|at| Candidate { distance: at.abs_diff(me) as f32, needed: voters.contains(&at) }).collect()
    }

    #[test]
    fn in_a_small_federation_everybody_is_a_peer() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        assert_eq!(choose_peers(&[], 48, &mut rng), Vec::<usize>::new());
        assert_eq!(choose_peers(&others(7, 48, &[]), 48, &mut rng), (0..47).collect::<Vec<_>>());
        assert!(choose_peers(&others(7, 49, &[]), 48, &mut rng).len() <= 24);
    }

    #[test]
    fn a_large_federation_has_few_peers_per_node_and_stays_connected() {
        const COUNT: usize = 2_000;
        let (voters, mut rng) = ([3, 700, 1_999], ChaCha8Rng::seed_from_u64(1));
        let mut known: Vec<BTreeSet<usize>> = vec![BTreeSet::new(); COUNT];
        for me in 0..COUNT {
            let chosen = choose_peers(&others(me, COUNT, &voters), 48, &mut rng);
            assert!(chosen.len() <= 24 + voters.len(), "{} peers", chosen.len());
            let chosen: BTreeSet<usize> = chosen.into_iter().map(|at| at + usize::from(at >= me)).collect();
            assert!(voters.iter().all(|voter| *voter == me || chosen.contains(voter)), "{me} lacks a voter");
            // Voters would connect any graph, so check connectivity without them.
            for other in chosen.into_iter().filter(|other| !voters.contains(other) && !voters.contains(&me)) {
                known[me].insert(other);
                known[other].insert(me);
            }
        }
        let (mut reached, mut next) = (BTreeSet::from([0]), vec![0]);
        while let Some(at) = next.pop() {
            next.extend(known[at].iter().copied().filter(|other| reached.insert(*other)));
        }
        assert_eq!(reached.len(), COUNT - voters.len());
    }
}
