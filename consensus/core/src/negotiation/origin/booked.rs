//! Tasks that run on a booking. Each is pinned to the booking's server class, where it costs nothing.
//!
//! The document names the booking, so a task that outlasts one continues on the next of the same name.

use super::Origin;
use super::task::Task;
use crate::negotiation::booking::Booking;
use crate::negotiation::cost::amount_in_words;
use crate::negotiation::document::read_document;
use crate::negotiation::external::{Pin, Scores};
use crate::negotiation::input::PlanRequest;
use crate::negotiation::volumes::sites_of;
use consensus_base::time::Timestamp;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::TaskDocument;
use cpi::task::job::VolumeSite;
use std::collections::BTreeMap;

/// The bookings of this region's projects, by project and name.
#[derive(Debug, Default)]
pub struct Bought {
    all: BTreeMap<(String, String), Booking>,
    /// When they were last set.
    at: Timestamp,
}

fn is_at(booking: &Booking, site: &VolumeSite) -> bool {
    site.member == booking.provider
        && site.pools.contains(&booking.pool)
        && site.class.as_ref().is_none_or(|class| *class == booking.class)
}

fn pin_of(booking: &Booking) -> Pin {
    Pin { member: booking.provider, pool: booking.pool.as_str().into(), class: booking.class.as_str().into() }
}

impl Task {
    /// The booking that it runs on.
    pub(super) fn booking(&self) -> Option<TaskId> {
        self.custody.facts.booking
    }

    /// Whether its document names a booking.
    pub(super) fn is_booked(&self) -> bool {
        self.admission.needs.booking.is_some()
    }
}

impl Origin {
    pub(in crate::negotiation) fn set_bought(&mut self, at: Timestamp, all: BTreeMap<(String, String), Booking>) {
        self.count_bookings(at, &all);
        self.bought = Bought { all, at };
    }

    /// Why a project cannot submit a task for the booking with this name.
    pub(in crate::negotiation) fn booking_refusal(&self, project: &str, name: &str, document: &[u8]) -> Option<Reason> {
        let has_volume_elsewhere = |booking: &Booking| {
            read_document(document).is_ok_and(|task| sites_of(&task).any(|site| !is_at(booking, site)))
        };

        let detail = match self.bought.all.get(&(project.to_owned(), name.to_owned())) {
            None => format!("project {project} has no confirmed booking {name}; see `causeway booking list`"),
            Some(booking) if booking.is_over(self.bought.at) => format!("the booking {name} has ended"),
            Some(booking) if has_volume_elsewhere(booking) => {
                format!("the booking {name} is not for the servers that have the task's volumes")
            }
            Some(_) => return None,
        };
        Some(Reason::new(ReasonCode::InvalidTask, detail))
    }

    /// The pin to the servers of a project's booking.
    pub(super) fn booking_pin(&self, project: &str, name: &str) -> Option<Scores> {
        let booking = self.bought.all.get(&(project.to_owned(), name.to_owned()))?;
        Some(Scores::Pinned(Box::new(pin_of(booking))))
    }

    /// Pins a plan to the booking that its document names, and returns that. Such a plan has nothing to hold.
    pub(super) fn plan_on_booking(&self, project: &str, name: &str, request: &mut PlanRequest) -> Option<TaskId> {
        let booking = self.bought.all.get(&(project.to_owned(), name.to_owned()))?;
        (request.scores, request.hold) = (Scores::Pinned(Box::new(pin_of(booking))), false);
        Some(booking.id)
    }

    /// Pins a task to the current booking of the name in its document. A custodian that has adopted it keeps the last.
    pub(super) fn follow_booking(&mut self, id: TaskId) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let Some(name) = task.admission.needs.booking.clone() else { return };
        let key = (self.projects.all[task.charge.project].name.clone(), name);
        if let Some(booking) = self.bought.all.get(&key).filter(|booking| task.booking() != Some(booking.id)) {
            let pin = pin_of(booking);
            let facts = task.custody.facts_mut();
            facts.booking = Some(booking.id);
            facts.pin = Some(pin.clone());
            task.scores = Scores::Pinned(Box::new(pin));
        }
    }

    /// The reason to wait, for a task whose booking has ended with its pool or with its provider's membership.
    pub(super) fn await_next_booking(&mut self, id: TaskId) -> Option<Reason> {
        let task = self.tasks.get_mut(&id)?;
        let booked = task.booking()?;
        let booking = self.bought.all.values().find(|booking| booking.id == booked)?;
        if !booking.is_over(self.bought.at) && self.directory.get(booking.provider).is_some() {
            return None;
        }

        let detail = "the task's booking is over; it continues on a new booking of the same name";
        task.stopped_by = Some(Reason::new(ReasonCode::NoCapacityNow, detail));
        task.expected = None;
        task.stopped_by.clone()
    }

    /// The booking of a project with the name that `task` gives.
    pub(super) fn booking_of(&self, project: &str, task: &TaskDocument) -> Option<&Booking> {
        self.bought.all.get(&(project.to_owned(), task.job.booking.clone()?))
    }

    pub(in crate::negotiation) fn take_booking_funds(
        &mut self,
        project: &str,
        currency: &str,
        micro: u64,
    ) -> Result<(), Reason> {
        self.budget_refusal(project, currency, micro).map_or(Ok(()), Err)?;
        let Some(id) = self.projects.find(project) else { return Ok(()) };
        let Some(left) = self.projects.all[id].funds.get_mut(currency) else { return Ok(()) };
        if *left < micro {
            let [left, needed] = [*left, micro].map(|micro| amount_in_words(micro, currency));
            let detail = format!("the budget or balance of project {project} leaves {left}, and this costs {needed}");
            return Err(Reason::new(ReasonCode::BudgetExceeded, detail));
        }
        *left -= micro;
        Ok(())
    }
}
