//! Keeps the digest of a task's image from its first run, so that a tag that moves does not change the task.

use crate::negotiation::message::Attempt;
use crate::negotiation::negotiator::Negotiator;
use consensus_base::time::Now;
use cpi::ids::MemberId;

impl Negotiator {
    /// Pins `image` to the digest that the run has `found`, unless it is pinned already, and returns the earlier pin.
    /// The outer `None` means that this node does not hold the task, or that the task is not bound to this run.
    pub fn pin_image(
        &mut self,
        now: Now,
        from: MemberId,
        run: Attempt,
        image: String,
        found: Option<String>,
    ) -> Option<Option<String>> {
        let task = self.origin.tasks.get_mut(&run.task).filter(|task| task.is_bound_to(from, &run))?;
        let earlier = task.custody.facts.image_pins.get(&image).cloned();

        if let Some(digest) = found.filter(|_| earlier.is_none()) {
            task.custody.facts_mut().image_pins.insert(image, digest);
            self.out.persist(task.take_records());
            self.settle(now);
        }
        Some(earlier)
    }
}
