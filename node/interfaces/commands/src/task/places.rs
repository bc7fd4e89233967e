//! `task places`, `task audit` and `task verify`: show signed residency records and verify their signatures.

use crate::client::{Client, encode};
use crate::exit::CliError;
use crate::output::{Column, Format, Kind, Output, column, items, print, wide};
use crate::{Context, ListArgs, Reply, read_text};
use anyhow::{Context as _, anyhow, ensure};
use consensus_base::envelope::{Envelope, StatementKind};
use cpi::ids::{ContentDigest, TaskId};
use data_encoding::{BASE64, HEXLOWER};
use node_api::identifiers::RegistryStatusView;
use node_api::members::MemberView;
use node_api::tasks::places::{DatumPlacesView, PlacesView, ResidencyRecord};
use serde_json::{Value, json};

/// Size limit of a saved record: the largest statement plus its record as indented JSON.
const PROOF_BYTES_MAX: u64 = 4 << 20;

/// The columns of `task audit`. `task places` omits the first two.
pub(crate) const COLUMNS: &[Column] = &[
    column("TASK", "task", Kind::Text),
    column("AS", "as", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("COUNTRY", "country", Kind::Text),
    column("PROVINCE", "province", Kind::Text),
    column("CITY", "city", Kind::Text),
    column("ROLE", "role", Kind::Text),
    column("FROM", "from", Kind::Text),
    column("UNTIL", "until", Kind::Text),
    wide("FENCE", "fence", Kind::Text),
    wide("MEMBER", "member", Kind::Text),
];

/// Prints a task's places. Fails unless the record's signature is valid.
pub(crate) async fn places(context: &Context, id: &str) -> Result<(), CliError> {
    let client = context.client()?;
    let answer = client.get_as::<PlacesView>(&format!("/v1/tasks/{}/places", encode(id)), Vec::new()).await?;
    let about = &answer.record.task;
    if about.parse::<TaskId>().ok() != id.parse().ok() {
        return Err(anyhow!("the statement is about task {about}, expected {id}").into());
    }
    show(&client, &context.output, &answer).await
}

/// Verifies and prints a saved record. The node that supplies the keys need not be the signer.
pub(crate) async fn verify(context: &Context, file: &str) -> Result<(), CliError> {
    let answer = serde_json::from_str::<Value>(&read_text(file, PROOF_BYTES_MAX)?).ok();
    let Some(answer) = answer.and_then(|json| Reply::parse(json).ok()) else {
        return Err(CliError::usage(format!("{file}: expected the output of `causeway task places ID -o json`")));
    };
    show(&context.client()?, &context.output, &answer).await
}

/// Prints the places of all tasks that used a given content. Fails unless all signatures are valid.
pub(crate) async fn audit(context: &Context, digest: ContentDigest, list: &ListArgs) -> Result<(), CliError> {
    let (client, output, digest) = (context.client()?, &context.output, digest.to_string());
    let page = client.list(&format!("/v1/artifacts/{}/places", encode(&digest)), list.query(), list.all).await?;
    let page = Reply::<DatumPlacesView>::parse(page)?;
    let mut rows = Vec::new();
    if let Some(first) = page.items.first() {
        let witness = RecordVerifier::of(&client, &first.record).await?;
        for item in items(&page.json) {
            let answer = Reply::parse(item.clone())?;
            witness.signed(&answer)?;
            rows.extend(rows_of(&answer.record, &digest)?);
            warn_of_gaps(output, &answer.record);
        }
    }
    if matches!(output.format, Format::Json | Format::Yaml) {
        return print(&output.document(&page.json)?);
    }
    output.list(&json!({ "items": rows, "next_page_token": page.next_page_token }), COLUMNS, "region")?;
    output.say(format!("looked at: {}", page.scope));
    Ok(())
}

/// Builds one row per place, with the task and how it used the content (input, output or log).
fn rows_of(record: &ResidencyRecord, digest: &str) -> anyhow::Result<Vec<Value>> {
    let uses = record.data.uses(digest).join(",");
    ensure!(!uses.is_empty(), "the residency record of task {:?} does not name {digest}", record.task);
    let rows = record.places.iter().map(|place| {
        let mut row = json!(place);
        row["task"] = json!(record.task);
        row["as"] = json!(uses);
        row
    });
    Ok(rows.collect())
}

async fn show(client: &Client, output: &Output, answer: &Reply<PlacesView>) -> Result<(), CliError> {
    let record = &answer.record;
    let key = RecordVerifier::of(client, record).await?.signed(answer)?;
    if matches!(output.format, Format::Json | Format::Yaml) {
        return print(&output.document(&answer.json)?);
    }
    output.list(&json!(record.places), &COLUMNS[2..], "region")?;
    let ResidencyRecord { task, stated_by: by, at, .. } = record;
    output.say(format!("task {task}: stated by {by} at {at}, signed with its key {key}: verified"));
    warn_of_gaps(output, record);
    Ok(())
}

fn warn_of_gaps(output: &Output, record: &ResidencyRecord) {
    if !record.complete {
        let task = &record.task;
        output.say(format!(
            "places of {task} may be missing: another region managed the task, or its history is incomplete"
        ));
    }
}

/// The registry status and the signing member, as needed to verify a record.
struct RecordVerifier {
    registry: RegistryStatusView,
    member: MemberView,
}

impl RecordVerifier {
    async fn of(client: &Client, record: &ResidencyRecord) -> Result<Self, CliError> {
        // Records from earlier releases name only the region.
        let who = if record.member.is_empty() { &record.stated_by } else { &record.member };
        let member = client.get_as::<MemberView>(&format!("/v1/members/{}", encode(who)), Vec::new()).await?;
        let registry = client.get_as::<RegistryStatusView>("/v1/registry", Vec::new()).await?;
        Ok(Self { registry: (*registry).clone(), member: (*member).clone() })
    }

    /// Verifies that the member signed exactly this record, and returns the key used.
    fn signed(&self, answer: &Reply<PlacesView>) -> anyhow::Result<String> {
        let statement = BASE64.decode(answer.statement.as_bytes()).context("the statement is not valid Base64")?;
        let envelope = Envelope::from_bytes(&statement).context("the statement")?;
        // A statement from before a disaster recovery (an earlier epoch) remains valid.
        let is_ours = self.registry.federation == HEXLOWER.encode(&envelope.federation.id)
            && envelope.federation.epoch <= self.registry.epoch;
        ensure!(
            is_ours,
            "the statement is from another federation or a later epoch: verify it on a node of that federation and epoch"
        );
        envelope.verify(StatementKind::Residency, &envelope.federation).context("the statement")?;
        // Compare the JSON, so that fields this build does not know are covered by the signature too.
        let record = &answer.json["record"];
        let is_same = serde_json::from_slice::<Value>(&envelope.body).is_ok_and(|body| body == *record);
        ensure!(is_same, "the record does not match the signed statement");
        let (key, by) = (HEXLOWER.encode(&envelope.key), &answer.record.stated_by);
        let has_key = self.member.signing_keys.contains(&key);
        ensure!(
            has_key && self.member.region == *by,
            "{key} is not a signing key of {by:?}: ask that region for a new statement"
        );
        ensure!(
            self.member.state != "expelled",
            "{by:?} is expelled, so its signatures are not trusted: ask a custodian of the task"
        );
        Ok(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{complete, reply};
    use consensus_base::envelope::Federation;
    use ed25519_dalek::SigningKey;

    #[test]
    fn a_record_verifies_only_as_signed_by_its_member_in_this_federation() {
        let key = HEXLOWER.encode(SigningKey::from_bytes(&[7; 32]).verifying_key().as_bytes());
        let mut witness = RecordVerifier {
            registry: complete(json!({ "federation": HEXLOWER.encode(&[1; 32]), "epoch": 1 })),
            member: complete(json!({ "region": "beijing", "state": "active", "signing_keys": [key] })),
        };
        let answer = |kind, by: &str, key: u8, id: u8, epoch| {
            let record = reply::<ResidencyRecord>(json!({ "stated_by": by, "places": [{ "region": "dalian" }] })).json;
            let (federation, key) = (Federation { id: [id; 32], epoch }, SigningKey::from_bytes(&[key; 32]));
            let envelope = Envelope::seal(kind, federation, &key, 1, record.to_string().into_bytes());
            json!({ "record": record, "statement": BASE64.encode(&envelope.to_bytes()) })
        };
        let kind = StatementKind::Residency;
        let good = answer(kind, "beijing", 7, 1, 0);
        assert_eq!(witness.signed(&reply(good.clone())).expect("it holds"), key);
        let mut fewer = good.clone();
        fewer["record"]["places"] = json!([]);
        let mut extended = good.clone();
        extended["record"]["future"] = json!(1);
        for (wrong, why) in [
            (extended, "does not match"),
            (fewer, "does not match"),
            (answer(StatementKind::Vote, "beijing", 7, 1, 1), "kind"),
            (answer(kind, "beijing", 8, 1, 1), "not a signing key"),
            (answer(kind, "dalian", 7, 1, 1), "not a signing key"),
            (answer(kind, "beijing", 7, 2, 1), "another federation"),
            (answer(kind, "beijing", 7, 1, 2), "later epoch"),
        ] {
            let error = format!("{:#}", witness.signed(&reply(wrong)).expect_err(why));
            assert!(error.contains(why), "{error}");
        }
        witness.member.state = "expelled".to_owned();
        assert!(witness.signed(&reply(good)).is_err());
    }
}
