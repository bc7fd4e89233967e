//! Requests between members, as JSON: ratings, appeals, and a member's view of its own score.
//!
//! Every request can be repeated safely.

use crate::appeals::SignedAppeal;
use crate::{Credit, now};
use consensus_credit::Subject;
use consensus_credit::rating::{BYTES_MAX, PUBLISH_EVERY_MS, Ratings, SignedRatings};
use cpi::ids::MemberId;
use node_api::credit::CreditHistoryQuery;
use node_api::problem::{ApiError, Code};
use node_mesh::{Codec, Endpoint, MeshHandle};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// JSON writes a byte as up to four characters.
const ENDPOINT: Endpoint<Request, Result<Value, Refusal>> =
    Endpoint::binary("credit", Codec::json(), Codec::json()).bytes_max(4 * BYTES_MAX + 1024, 2 << 20);
/// The most entries that one response has, which keeps it within a frame.
const ENTRIES_MAX: usize = 100;
/// How often changed ratings are sent in a small federation.
const CHANGES_EVERY: Duration = Duration::from_secs(10);
/// The interval for each member of a larger one. Each list costs its receiver a signature check and a synced write, so
/// this bounds the lists that a node receives.
const CHANGES_EVERY_PER_MEMBER: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// The sender's ratings. The response is null.
    Ratings(SignedRatings),
    /// Asks for the sender's score.
    Score,
    /// Asks for a page of the sender's history.
    History(CreditHistoryQuery),
    /// Files an appeal unless it is known. The response is the appeal as the holder has it.
    Appeal(SignedAppeal),
}

/// A problem's code and detail.
type Refusal = (String, String);

impl Credit {
    /// Sends a request. The error is retryable if the member did not respond or could not store the request.
    pub(crate) async fn ask<T: Serialize + DeserializeOwned>(
        &self,
        member: MemberId,
        request: &Request,
    ) -> Result<T, ApiError> {
        let region = self.parts.members.region(member);
        let response =
            self.parts.mesh.call(ENDPOINT.returning(Codec::<Result<T, Refusal>>::json()), member, request).await;
        let response =
            response.map_err(|error| ApiError::new(Code::Unavailable, format!("failed to reach {region}: {error}")))?;
        response.map_err(|(code, detail)| {
            let passed_on =
                [Code::NotFound, Code::Conflict, Code::Invalid, Code::InvalidParameter, Code::InvalidPageToken];
            let code = passed_on.into_iter().find(|known| known.text() == code).unwrap_or(Code::Unavailable);
            ApiError::new(code, format!("{region}: {}", detail.chars().take(400).collect::<String>()))
        })
    }

    /// Sends this region's ratings to each connected member that lacks them, and again each hour.
    pub(crate) async fn publish_ratings(&self) {
        let (me, mut sent) = (self.parts.me, BTreeMap::<MemberId, Instant>::new());
        let mut published = BTreeMap::new();
        loop {
            let members = u32::try_from(self.active_members().len()).unwrap_or(u32::MAX);
            tokio::time::sleep(CHANGES_EVERY.max(CHANGES_EVERY_PER_MEMBER * members)).await;
            let scores = self.state().ledger.ratings(now(), me, &self.active_members());
            sent.retain(|_, at| scores == published && at.elapsed() < Duration::from_millis(PUBLISH_EVERY_MS));
            published = scores;
            let is_due = |member: &MemberId| !sent.contains_key(member) && self.parts.mesh.is_connected(*member);
            let due: Vec<MemberId> = published.keys().copied().filter(is_due).collect();
            if due.is_empty() {
                continue;
            }
            let ratings = Ratings { rater: me, issued: now(), scores: published.clone() };
            let request = Request::Ratings(ratings.sign(&self.parts.federation, &self.parts.signing_key));
            let results = futures::future::join_all(due.iter().map(|member| self.ask::<()>(*member, &request))).await;
            for (member, result) in due.into_iter().zip(results) {
                if let Err(error) = result {
                    tracing::debug!(%member, error = error.detail, "failed to deliver ratings");
                    if error.code.is_retryable() {
                        continue;
                    }
                }
                sent.insert(member, Instant::now());
            }
        }
    }

    async fn accept_ratings(&self, from: MemberId, signed: SignedRatings) -> Result<(), ApiError> {
        let invalid = |error| ApiError::new(Code::Invalid, format!("{error}"));
        let owns = |rater, key: &[u8; 32]| rater == from && self.parts.members.may_sign(rater, key);
        let ratings = signed.open(&self.parts.federation, owns).map_err(invalid)?;
        self.change(move |_, draft| draft.keep_ratings(ratings, &signed).map_err(invalid)).await
    }

    async fn apply(&self, from: MemberId, request: Request) -> Result<Value, ApiError> {
        Ok(match request {
            Request::Ratings(signed) => json!(self.accept_ratings(from, signed).await?),
            Request::Score => json!(self.score(&Subject::Member(from), self.minimum().await?)),
            Request::History(query) => {
                let query = CreditHistoryQuery { limit: query.limit.map(|limit| limit.min(ENTRIES_MAX)), ..query };
                json!(self.history(Subject::Member(from), query, false).await?)
            }
            Request::Appeal(signed) => json!(self.receive_appeal(from, signed).await?),
        })
    }

    /// Serves the other members' calls.
    pub fn serve_peers(self: Arc<Self>, mesh: &MeshHandle) {
        mesh.serve(ENDPOINT, self, |this, from, request| async move { this.respond(from, request).await });
    }

    async fn respond(&self, from: MemberId, request: Request) -> Result<Result<Value, Refusal>, String> {
        Ok(self.apply(from, request).await.map_err(|error| (error.code.text().to_owned(), error.detail)))
    }
}

#[test]
fn golden_messages() {
    golden::json::<Request>("messages/credit-request");
    golden::json::<Result<(), Refusal>>("messages/credit-response");
}
