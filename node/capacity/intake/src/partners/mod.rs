//! A partner's qualification, review states and reminders. The date is passed in; `service` has the operations.

mod service;

pub(crate) use service::{DocumentQuery, check_text};

use crate::service::conflict;
use jiff::civil::Date;
use node_api::alerts::NewAlert;
use node_api::partners::{PartnerAction, PartnerDocument, PartnerState, PartnerView};
use node_api::problem::ApiError;
use serde::{Deserialize, Serialize};

/// Days before a qualification's last day on which a reminder is due, latest first.
const REMINDER_DAYS: [i32; 3] = [1, 7, 30];

/// A stored partner.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Partner {
    /// Its `state` is never `Expired`, and `qualified_until` is unset: both depend on the day.
    pub(crate) view: PartnerView,
    /// The last reminder that was raised.
    reminded: Option<Reminder>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reminder {
    Expiring { last_day: Date, days: i32 },
    Expired,
}

/// A state as the API names it.
pub(crate) fn word(state: PartnerState) -> String {
    serde_json::json!(state).as_str().unwrap_or_default().replace('_', " ")
}

impl Partner {
    /// The last day up to which every kind of accepted document is valid without a gap. `None` if one is not valid
    /// `today`, or there is none.
    fn qualified_until(&self, today: Date) -> Option<Date> {
        let accepted = || self.view.documents.iter().filter(|document| document.accepted_by.is_some());
        let last_day = |kind: &str| {
            let covers =
                |one: &&PartnerDocument, day| one.kind == kind && one.valid_from.is_none_or(|from| from <= day);
            let reach = |day: Date| {
                let ends = accepted().filter(|one| covers(one, day)).map(|one| one.valid_until.unwrap_or(Date::MAX));
                ends.max().filter(|end| *end >= day)
            };
            std::iter::successors(reach(today), |end| reach(end.tomorrow().ok()?)).last()
        };
        // `None` is the smallest.
        accepted().map(|document| last_day(&document.kind)).min().flatten()
    }

    pub(crate) fn state_on(&self, today: Date) -> PartnerState {
        match self.view.state {
            PartnerState::Approved if self.qualified_until(today).is_none() => PartnerState::Expired,
            state => state,
        }
    }

    pub(crate) fn view_on(&self, today: Date) -> PartnerView {
        let qualified_until = self.qualified_until(today).filter(|day| *day != Date::MAX);
        PartnerView { state: self.state_on(today), qualified_until, ..self.view.clone() }
    }

    /// Applies a reviewer's action, and returns the word for the history.
    fn decide(&mut self, action: PartnerAction, user: &str, today: Date) -> Result<&'static str, ApiError> {
        use PartnerState::{Applied, Approved, Ended, InReview, Rejected, Suspended};
        let name = self.view.name.clone();
        let (from, to, event): (&[PartnerState], _, _) = match action {
            PartnerAction::Review => (&[Applied, Rejected], InReview, "taken into review"),
            // Accepting a renewal does not end a suspension.
            PartnerAction::Approve if self.view.state == Suspended => (&[Suspended], Suspended, "approved"),
            PartnerAction::Approve => (&[Applied, InReview, Approved], Approved, "approved"),
            PartnerAction::Reject => (&[Applied, InReview], Rejected, "rejected"),
            PartnerAction::Suspend => (&[Approved], Suspended, "suspended"),
            PartnerAction::Resume => (&[Suspended], Approved, "resumed"),
            PartnerAction::End => (&[Applied, InReview, Rejected, Approved, Suspended], Ended, "ended"),
        };
        if !from.contains(&self.view.state) {
            return Err(conflict(format!("partner {name} is {}, so it cannot be {event}", word(self.state_on(today)))));
        }
        if action == PartnerAction::Approve {
            for document in &mut self.view.documents {
                document.accepted_by.get_or_insert_with(|| user.to_owned());
            }
            if self.qualified_until(today).is_none() {
                let detail =
                    format!("partner {name} needs at least one document, and of each kind one that is valid today");
                return Err(conflict(detail).hint("Upload one with `causeway partner upload`, or remove the others."));
            }
        }
        self.view.state = to;
        Ok(event)
    }

    /// The reminder that applies today, unless it was raised already.
    pub(crate) fn due_reminder(&self, today: Date) -> Option<Reminder> {
        let reminder = self.qualified_until(today).map_or(Some(Reminder::Expired), |last_day| {
            let left = (last_day - today).get_days();
            REMINDER_DAYS.into_iter().find(|days| left <= *days).map(|days| Reminder::Expiring { last_day, days })
        });
        let is_partner = matches!(self.view.state, PartnerState::Approved | PartnerState::Suspended);
        reminder.filter(|reminder| is_partner && self.reminded != Some(*reminder))
    }

    fn mail_addresses(&self) -> Vec<String> {
        self.view.contacts.iter().filter_map(|contact| contact.email.clone()).collect()
    }

    /// The reminder for the partner's contacts.
    fn mail(&self, reminder: Reminder) -> node_mail::Mail {
        let PartnerView { name, legal_name, sponsor, .. } = &self.view;
        let summary = self.alert(reminder).summary;
        let body = format!(
            "To {legal_name}: {summary}.\n\nWithout a valid qualification, your pools in {sponsor} get no new work. Running work \
             continues.\nUpload the renewed document, and ask {sponsor} to approve it:\n\n  \
             causeway partner upload {name} FILE --kind KIND --valid-until YYYY-MM-DD\n"
        );
        node_mail::Mail { to: self.mail_addresses(), subject: format!("[{sponsor}] Reminder: {summary}"), body }
    }

    fn alert(&self, reminder: Reminder) -> NewAlert {
        let name = &self.view.name;
        let (kind, summary) = match reminder {
            Reminder::Expiring { last_day, .. } => {
                ("partner_expiring", format!("the qualification of partner {name} ends on {last_day}"))
            }
            Reminder::Expired => {
                ("partner_expired", format!("the qualification of partner {name} has expired; it gets no new work"))
            }
        };
        let next_step = format!("Upload the renewed document, then run `causeway partner approve {name}`.");
        NewAlert { kind, subject: name.clone(), summary, next_step, ..NewAlert::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::civil::date;

    /// An approved partner whose documents have a kind, a first and a last day of March 2027.
    fn approved(documents: &[(&str, i8, i8)]) -> Partner {
        let mut partner = Partner::default();
        documents.iter().for_each(|document| upload(&mut partner, *document));
        partner.decide(PartnerAction::Approve, "reviewer", march(1)).unwrap();
        partner
    }

    fn upload(partner: &mut Partner, (kind, from, until): (&str, i8, i8)) {
        let (valid_from, valid_until) = (Some(march(from)), Some(march(until)));
        partner.view.documents.push(PartnerDocument {
            kind: kind.into(),
            valid_from,
            valid_until,
            ..Default::default()
        });
    }

    fn march(day: i8) -> Date {
        date(2027, 3, day)
    }

    #[test]
    fn a_qualification_lasts_while_every_kind_is_covered() {
        let partner = approved(&[("licence", 1, 10), ("licence", 11, 20), ("licence", 23, 31), ("permit", 1, 25)]);
        let until = [1, 20, 21, 23, 26].map(|day| partner.qualified_until(march(day)).map(Date::day));
        assert_eq!(until, [Some(20), Some(20), None, Some(25), None]);
    }

    #[test]
    fn a_renewal_counts_once_it_is_approved_and_does_not_end_a_suspension() {
        let mut partner = approved(&[("licence", 1, 10)]);
        assert!(partner.clone().decide(PartnerAction::Approve, "reviewer", march(11)).is_err());
        upload(&mut partner, ("licence", 11, 31));
        assert_eq!(partner.state_on(march(11)), PartnerState::Expired);
        let states = [PartnerAction::Suspend, PartnerAction::Approve, PartnerAction::Resume].map(|action| {
            partner.decide(action, "reviewer", march(11)).unwrap();
            partner.state_on(march(11))
        });
        assert_eq!(states, [PartnerState::Suspended, PartnerState::Suspended, PartnerState::Approved]);
    }

    #[test]
    fn each_reminder_is_due_once() {
        let mut partner = approved(&[("licence", 1, 20)]);
        let days = (1..=31).filter(|day| {
            let due = partner.due_reminder(march(*day));
            partner.reminded = due.or(partner.reminded);
            due.is_some()
        });
        assert_eq!(days.collect::<Vec<_>>(), [1, 13, 19, 21]);
    }
}
