//! Decides what a refused refresh token means for its user, and ends a leaver's access.
//!
//! OAuth has one error, `invalid_grant`, for a token that has aged and for one whose user was removed. Keycloak and
//! Entra ID describe the cause. With other providers, a refusal counts as a rejection unless age or an outage could
//! explain it. A suspension is a mark on the account, which the next login removes; no token is changed.

use super::Sso;
use super::rejection::Rejection;
use super::renewal::Login;
use crate::directory::{Change, Directory};
use crate::service::now;
use jiff::Timestamp;
use node_api::alerts::NewAlert;
use node_api::problem::ApiError;
use node_http::caller::Caller;

const HOUR_S: i64 = 3600;
const DAY_S: i64 = 24 * HOUR_S;
/// Covers the difference between the provider's clock and the node's, and the duration of a login.
const LEEWAY_S: i64 = 60;
/// The shortest time after which a provider is known to drop an unused refresh token.
const IDLE_S_MIN: i64 = 1800;

/// What a refusal means, in order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    /// The token has reached its lifetime. Only its session ends.
    Aged,
    /// The user may have left. Sessions that cannot be checked end too, and an alert is raised.
    Unclear,
    /// All sessions end, the API tokens are suspended, and an alert is raised.
    Rejected,
}

/// Parts of `error_description`. The first match counts.
const DESCRIPTIONS: [(&str, Verdict); 17] = [
    // Entra ID: the user is unknown, disabled, deleted or not assigned, or their sessions were revoked.
    ("AADSTS50034:", Verdict::Rejected),
    ("AADSTS50057:", Verdict::Rejected),
    ("AADSTS500341:", Verdict::Rejected),
    ("AADSTS50105:", Verdict::Rejected),
    ("AADSTS50173:", Verdict::Rejected),
    // Entra ID: inactivity, or the sign-in frequency of a policy.
    ("AADSTS70008:", Verdict::Aged),
    ("AADSTS700082:", Verdict::Aged),
    ("AADSTS70043:", Verdict::Aged),
    ("AADSTS", Verdict::Unclear),
    // Keycloak. A session that is not offline also ends with a logout there.
    ("User disabled", Verdict::Rejected),
    ("Offline user session not found", Verdict::Rejected),
    ("Offline session not active", Verdict::Aged),
    ("Token is not active", Verdict::Aged),
    ("Refresh token expired", Verdict::Aged),
    ("ession not active", Verdict::Unclear),
    ("Session doesn't have required client", Verdict::Unclear),
    ("Stale token", Verdict::Unclear),
];

/// The UserInfo endpoint's response to the access token of the last confirmation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Probe {
    /// It has expired, or there is no such endpoint.
    Impossible,
    /// It was revoked together with the refresh token.
    Refused,
    /// It still works, or the endpoint failed.
    NotRefused,
}

/// A refresh token that the provider has not confirmed.
pub(super) struct Refusal {
    /// The session that it was issued for.
    pub session: String,
    pub verdict: Verdict,
    pub cause: String,
}

/// The verdict that the provider itself gives, by its error or by the expiry that it stated.
pub(super) fn stated_verdict(rejection: &Rejection, login: &Login, now: Timestamp) -> Option<Verdict> {
    let described = DESCRIPTIONS.iter().find(|(text, _)| rejection.mentions(text)).map(|(_, verdict)| *verdict);
    let has_expired = login.renewal.expires.is_some_and(|at| at.as_second() <= now.as_second() + LEEWAY_S);

    match rejection.error.as_str() {
        _ if described == Some(Verdict::Rejected) => described,
        _ if has_expired => Some(Verdict::Aged),
        _ if described.is_some() => described,
        "access_denied" => Some(Verdict::Rejected),
        "interaction_required" => Some(Verdict::Unclear),
        _ => None,
    }
}

/// The verdict on a refusal without a stated cause.
pub(super) fn inferred_verdict(login: &Login, probe: Probe, now: Timestamp) -> Verdict {
    let age_s = now.as_second() - login.created.as_second();
    let confirmed_age_s = login.renewal.confirmed.as_second() - login.created.as_second();

    // A lifetime is a whole number of days, or of hours if it is shorter than one.
    let has_crossed = |unit_s: i64| (confirmed_age_s - LEEWAY_S).max(0) / unit_s < (age_s + LEEWAY_S) / unit_s;
    let was_unused = age_s - confirmed_age_s >= IDLE_S_MIN;

    let is_explained = match probe {
        Probe::NotRefused => true,
        Probe::Refused => has_crossed(DAY_S),
        Probe::Impossible => has_crossed(if age_s < DAY_S { HOUR_S } else { DAY_S }) || was_unused,
    };

    // If a response was lost, the provider may have rotated the token, and takes its reuse for theft.
    if is_explained || login.renewal.is_unanswered { Verdict::Unclear } else { Verdict::Rejected }
}

impl Directory {
    /// The number of a user's API tokens that have not ended.
    fn api_tokens_of(&self, user: &str) -> usize {
        self.tokens_of(user).filter(|(_, token)| !token.session && token.is_active(now())).count()
    }

    /// The changes that end what `verdict` ends, beginning with the sessions of `refusals`.
    fn end_access(&self, name: &str, refusals: &[Refusal], verdict: Verdict) -> Vec<Change> {
        let is_refused = |id: &str| refusals.iter().any(|refusal| refusal.session == id);

        let mut changes = Vec::new();
        for (id, token) in self.tokens_of(name).filter(|(_, token)| token.session) {
            let ends = match (&token.renewal, verdict) {
                (Some(_), Verdict::Rejected) => true,
                (Some(_), _) => is_refused(id),
                (None, _) => verdict > Verdict::Aged && token.is_active(now()),
            };
            if ends {
                changes.extend(self.revoke_with_sessions(id));
            }
        }

        changes.extend(self.change_link(name, |link| {
            link.kept_login.take_if(|login| verdict == Verdict::Rejected || is_refused(&login.session));
            if verdict == Verdict::Rejected {
                link.suspended.get_or_insert_with(now);
            }
        }));
        changes
    }
}

impl Sso {
    /// Acts on the refusals of one check of `user`. `is_confirmed` is set if another refresh token was accepted.
    pub(super) async fn settle(&self, user: &str, refusals: &[Refusal], is_confirmed: bool) -> Result<(), ApiError> {
        let Some(Refusal { verdict, cause, .. }) = refusals.iter().max_by_key(|refusal| refusal.verdict) else {
            return Ok(());
        };
        // The provider still knows the user, so only one device was logged out.
        let verdict = if is_confirmed { Verdict::Aged } else { *verdict };

        let end =
            |directory: &Directory| Ok((directory.end_access(user, refusals, verdict), directory.api_tokens_of(user)));
        let api_tokens = self.0.access.change(&Caller::operator(), end).await?;

        let (outcome, next_step) = match verdict {
            Verdict::Aged => {
                tracing::info!(user, cause, "a single sign-on login has ended at the provider");
                return Ok(());
            }
            Verdict::Unclear => (
                format!("{user} may have left, and was logged out; API tokens that still work"),
                format!("If the user has left, run `causeway user disable {user}`, which stops the tokens too."),
            ),
            Verdict::Rejected => (
                format!("the sessions of {user} were ended; API tokens suspended until the next login"),
                format!(
                    "Running work continues. If the user has left, cancel it and run `causeway user disable {user}`. \
                     Otherwise a login or `causeway user enable {user}` resumes the tokens."
                ),
            ),
        };

        if let Some(alert) = self.0.alert.get() {
            alert(NewAlert {
                kind: "user_rejected",
                subject: user.to_owned(),
                summary: format!("{outcome}: {api_tokens}; {cause}"),
                next_step,
                user: Some(user.to_owned()),
                ..NewAlert::default()
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn minute(count: i64) -> Timestamp {
        Timestamp::from_second(count * 60).unwrap()
    }

    /// A login at minute 0.
    fn confirmed_at(count: i64) -> Login {
        let renewal = json!({ "refresh_token": "", "confirmed": minute(count) });
        serde_json::from_value(json!({ "session": "s", "created": minute(0), "renewal": renewal })).unwrap()
    }

    #[test]
    fn the_words_of_keycloak_and_entra_id_decide() {
        for (description, expected) in [
            ("AADSTS50057: The user account is disabled.", Some(Verdict::Rejected)),
            ("AADSTS70043: The refresh token has expired or is invalid due to sign-in", Some(Verdict::Aged)),
            ("AADSTS50076: you must use multi-factor authentication", Some(Verdict::Unclear)),
            ("User disabled", Some(Verdict::Rejected)),
            ("Offline session not active", Some(Verdict::Aged)),
            ("Session not active", Some(Verdict::Unclear)),
            // Okta's words for every cause.
            ("The refresh token is invalid or expired.", None),
        ] {
            let rejection = Rejection::new("invalid_grant".to_owned(), Some(description.to_owned()), &[]);
            assert_eq!(stated_verdict(&rejection, &confirmed_at(10), minute(20)), expected, "{description}");
        }
    }

    #[test]
    fn a_refusal_without_a_cause_rejects_the_user_unless_age_could_explain_it() {
        const DAY: i64 = 24 * 60;

        for (confirmed, refused, probe, expected) in [
            (0, 10, Probe::Impossible, Verdict::Rejected),
            (0, 10, Probe::NotRefused, Verdict::Unclear),
            (475, 485, Probe::Impossible, Verdict::Unclear),
            (475, 485, Probe::Refused, Verdict::Rejected),
            (DAY + 55, DAY + 65, Probe::Impossible, Verdict::Rejected),
            (DAY + 10, DAY + 50, Probe::Impossible, Verdict::Unclear),
            (14 * DAY - 5, 14 * DAY + 5, Probe::Refused, Verdict::Unclear),
        ] {
            let verdict = inferred_verdict(&confirmed_at(confirmed), probe, minute(refused));
            assert_eq!(verdict, expected, "{confirmed} to {refused}, {probe:?}");
        }
    }
}
