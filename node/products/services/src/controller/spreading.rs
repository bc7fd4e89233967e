//! Moves replicas back to a region that has returned, one at a time.
//!
//! An extra replica is started there, and waits until the region has room. Once it is ready, the usual order of
//! retirement removes one from the fullest region.

use super::{Controller, Phase, Replica, Stage};
use node_api::services::ReplicaState::{Ready, Starting, Waiting};
use std::collections::BTreeSet;

impl Controller {
    /// Reports the regions that are connected.
    pub fn note_regions(&mut self, now: u64, regions: &BTreeSet<String>) {
        self.connected.retain(|region, _| regions.contains(region));
        for region in regions {
            self.connected.entry(region.clone()).or_insert(now);
        }
    }

    pub(super) fn region(&self, number: u32) -> Option<&str> {
        match self.phase(number) {
            Some(Phase::Running { region, .. }) => Some(region.as_str()),
            _ => None,
        }
    }

    /// The extra replica that would even out the regions, unless the service has something else to do.
    fn wanted_move(&self, now: u64) -> Option<Replica> {
        let ready = self.numbers(now, &[Ready]);
        let kinds = [true, false].map(|is_floor| {
            let mut sound = self.sound(now, is_floor);
            sound.retain(|number| ready.contains(number));
            (is_floor, sound)
        });
        let is_steady = ready.len() == self.state.wanted as usize
            && kinds.iter().all(|(is_floor, sound)| sound.len() == self.wanted_of(*is_floor));
        if !is_steady || self.spec().surge == Some(0) {
            return None;
        }
        let stable_ms = self.spec().scale_down_after_s * 1000;
        let is_stable = |region: &&String| self.connected.get(*region).is_some_and(|since| now >= since + stable_ms);
        kinds.into_iter().find_map(|(is_floor, sound)| {
            let count = |region: Option<&str>| sound.iter().filter(|number| self.region(**number) == region).count();
            let most = sound.iter().filter_map(|number| self.region(*number)).map(|it| count(Some(it))).max()?;
            let region = self.version().regions.iter().filter(is_stable).min_by_key(|it| count(Some(it.as_str())))?;
            let moves_to = Some(region.clone()).filter(|it| count(Some(it.as_str())) + 2 <= most)?;
            Some(Replica { version: self.state.current, is_floor, moves_to: Some(moves_to), ..Replica::default() })
        })
    }

    /// Starts or cancels a move, and returns its replica.
    pub(super) fn spread(&mut self, now: u64) -> Option<u32> {
        let (wanted, mut moving) = (self.wanted_move(now), None);
        for number in self.numbers(now, &[Waiting, Starting]) {
            let replica = &self.state.replicas[&number];
            if wanted.as_ref().is_some_and(|it| (it.version, &it.moves_to) == (replica.version, &replica.moves_to)) {
                moving = Some(number);
            } else if replica.moves_to.is_some() && self.replica_state(now, number) == Waiting {
                // It must not hold the place of a replica that could start anywhere.
                self.set_stage(number, Stage::Stopping);
            }
        }
        let Some(replica) = wanted.filter(|_| self.state.replicas.len() == self.state.wanted as usize) else {
            return moving;
        };
        self.state.last_number += 1;
        self.state.replicas.insert(self.state.last_number, replica);
        Some(self.state.last_number)
    }

    /// Gives up the region of a move that has failed. Returns false if the replica is no move.
    pub(super) fn fail_move(&mut self, number: u32) -> bool {
        let Some(replica) = self.state.replicas.get(&number).filter(|replica| !replica.was_ready) else { return false };
        let Some((region, version)) = replica.moves_to.as_ref().zip(self.state.versions.get_mut(&replica.version))
        else {
            return false;
        };
        version.regions.remove(region);
        true
    }
}
