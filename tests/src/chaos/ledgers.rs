//! Audits the receipts and ledgers of all nodes against each other and against the tasks that ran.

use crate::ring::{WAIT_TIMEOUT, Wait, items};
use anyhow::{Context as _, anyhow, ensure};
use node_lab::process::NodeProcess;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The most running time that a provider's crash may leave uncharged.
const LOSS_MS_MAX: i64 = 10_000;
/// How long to wait before a run without a meter counts as lost in a crash.
const METER_TIMEOUT: Duration = Duration::from_secs(3);

/// What an audit covered.
#[derive(Debug, Default, Clone)]
pub struct Audited {
    /// Runs whose final receipt both parties signed.
    pub confirmed: usize,
    /// Tasks that cost nothing, because their provider was killed before it had stored any running time.
    pub uncharged: usize,
    /// The id and ground of each open dispute.
    pub disputes: Vec<String>,
}

/// The billing records of one node. Receipts are by id.
struct Records {
    balances: Vec<Value>,
    entries: Vec<Value>,
    purchases: BTreeMap<String, Value>,
    sales: BTreeMap<String, Value>,
}

fn text<'a>(item: &'a Value, field: &str) -> &'a str {
    item[field].as_str().unwrap_or_default()
}

fn number(item: &Value, field: &str) -> i64 {
    item[field].as_i64().unwrap_or_default()
}

/// Repeats the audit until the receipt exchange has caught up. `elapsed_ms` has the reported time of each ended task.
pub async fn audit(nodes: &[NodeProcess], elapsed_ms: &BTreeMap<String, i64>) -> anyhow::Result<Audited> {
    let begin = Instant::now();
    let mut wait = Wait::new("ledgers that agree", nodes);
    loop {
        let mut regions = BTreeMap::new();
        for node in nodes {
            regions.insert(node.region.as_str(), Records::read(node).await?);
        }
        match check(&regions, elapsed_ms) {
            Err(error) => wait.pause(&format!("{error:#}")).await?,
            Ok(audited) if audited.uncharged > 0 && begin.elapsed() < METER_TIMEOUT => {
                wait.pause("a run without a meter").await?
            }
            Ok(audited) => return Ok(audited),
        }
    }
}

/// Checks once that each ledger adds up and that the parties agree, except on trade with the regions in `departed`.
pub async fn compare_ledgers(nodes: &[&NodeProcess], departed: &[String]) -> anyhow::Result<()> {
    let mut regions = BTreeMap::new();
    for node in nodes {
        let mut records = Records::read(node).await?;
        records.sales.retain(|_, sale| !departed.iter().any(|name| sale["buyer"] == *name));
        records.purchases.retain(|_, bought| !departed.iter().any(|name| bought["provider"] == *name));
        regions.insert(node.region.as_str(), records);
    }
    compare(&regions).map(drop)
}

fn compare(regions: &BTreeMap<&str, Records>) -> anyhow::Result<Audited> {
    let mut audited = Audited::default();
    for (name, records) in regions {
        records.check_ledger().with_context(|| format!("the ledger of {name}"))?;
        for (id, sale) in &records.sales {
            let bought = regions.get(text(sale, "buyer")).and_then(|buyer| buyer.purchases.get(id));
            let bought = bought.with_context(|| format!("only its provider knows of {sale}"))?;
            let fields = ["state", "provider", "billed_ms", "amount_micro", "agreed_micro", "currency"];
            ensure!(fields.iter().all(|field| sale[field] == bought[field]), "the parties hold {sale} and {bought}");
            if sale["state"] == "disputed" {
                audited.disputes.push(format!("{id} ({})", text(&sale["dispute"], "ground")));
            } else {
                ensure!(sale["state"] == "confirmed", "no final receipt is agreed: {sale}");
                audited.confirmed += 1;
            }
        }
        for (id, bought) in &records.purchases {
            // A provider that was killed before it stored the meter has no sale.
            let is_sold = regions.get(text(bought, "provider")).is_some_and(|seller| seller.sales.contains_key(id));
            ensure!(is_sold || number(bought, "billed_ms") <= LOSS_MS_MAX, "only its buyer knows of {bought}");
        }
        for (other, theirs) in regions {
            let owed = [records.balance(&format!("partner:{other}")), theirs.balance(&format!("partner:{name}"))];
            ensure!(owed[0] == -owed[1], "{name} and {other} hold the balances {owed:?} with each other");
        }
    }
    Ok(audited)
}

fn check(regions: &BTreeMap<&str, Records>, elapsed_ms: &BTreeMap<String, i64>) -> anyhow::Result<Audited> {
    let mut audited = compare(regions)?;

    let mut by_task = BTreeMap::<&str, Vec<&Value>>::new();
    for sale in regions.values().flat_map(|records| records.sales.values()) {
        by_task.entry(text(sale, "task")).or_default().push(sale);
    }

    for (task, elapsed_ms) in elapsed_ms {
        let runs = by_task.remove(task.as_str()).unwrap_or_default();
        let confirmed = runs.iter().filter(|run| run["state"] == "confirmed");
        let billed_ms: i64 = confirmed.map(|run| number(run, "billed_ms")).sum();
        ensure!(billed_ms <= *elapsed_ms, "{billed_ms} ms are charged for {elapsed_ms} ms of task {task}: {runs:?}");
        let claimed_ms: i64 = runs.iter().map(|run| number(run, "billed_ms")).sum();
        ensure!(elapsed_ms - claimed_ms <= LOSS_MS_MAX, "task {task} ran for {elapsed_ms} ms, but has {runs:?}");
        audited.uncharged += usize::from(runs.iter().all(|run| run["amount_micro"] == 0));
    }
    // Only a kill in the fraction of a second after a run leaves it uncharged.
    ensure!(
        audited.uncharged * 2 < elapsed_ms.len(),
        "{} of {} tasks cost nothing",
        audited.uncharged,
        elapsed_ms.len()
    );
    Ok(audited)
}

impl Records {
    async fn read(node: &NodeProcess) -> anyhow::Result<Self> {
        let client = node.client(WAIT_TIMEOUT)?;
        let all = async |path: &str, side: Option<&str>| {
            let query = vec![("limit", Some("1000".to_owned())), ("side", side.map(str::to_owned))];
            client.list(path, query, true).await.map(|page| items(&page)).map_err(|error| anyhow!("{path}: {error}"))
        };
        let by_id = |receipts: Vec<Value>| receipts.into_iter().map(|one| (text(&one, "id").to_owned(), one)).collect();
        Ok(Self {
            balances: all("/v1/ledger/balances", None).await?,
            entries: all("/v1/ledger/entries", None).await?,
            purchases: by_id(all("/v1/receipts", Some("buyer")).await?),
            sales: by_id(all("/v1/receipts", Some("provider")).await?),
        })
    }

    /// All pools have one currency.
    fn balance(&self, account: &str) -> i64 {
        self.balances.iter().find(|one| one["account"] == account).map_or(0, |one| number(one, "balance_micro"))
    }

    fn check_ledger(&self) -> anyhow::Result<()> {
        let total = |field| self.balances.iter().map(|one| number(one, field)).sum::<i64>();
        ensure!(total("debits_micro") == total("credits_micro"), "debits and credits differ: {:?}", self.balances);
        let (mut by_account, mut by_run) = (BTreeMap::<&str, i64>::new(), BTreeMap::<(&str, &str), i64>::new());
        for (entry, expected) in self.entries.iter().zip(1..) {
            ensure!(number(entry, "number") == expected, "entry {expected} is missing");
            for (account, sign) in [(text(entry, "debit"), 1), (text(entry, "credit"), -1)] {
                let (kind, amount) = (account.split(':').next().unwrap_or_default(), number(entry, "amount_micro"));
                *by_account.entry(account).or_default() += sign * amount;
                *by_run.entry((text(entry, "source"), kind)).or_default() += sign * amount;
            }
        }
        for (account, sum) in by_account {
            ensure!(self.balance(account) == sum, "{account} holds {}, but its entries {sum}", self.balance(account));
        }
        let posted = |id: &str, kind: &str| by_run.get(&(id, kind)).copied().unwrap_or_default();
        for (id, bought) in &self.purchases {
            ensure!(posted(id, "project") == number(bought, "agreed_micro"), "{bought} is not posted exactly once");
            ensure!(posted(id, "reserved") == 0, "an amount stays reserved for {bought}");
            ensure!(
                posted(id, "unconfirmed") == 0 || bought["state"] != "confirmed",
                "an estimate remains for {bought}"
            );
        }
        for (id, sale) in &self.sales {
            ensure!(posted(id, "supplier") == -number(sale, "agreed_micro"), "{sale} is not posted exactly once");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// A ledger in which run `x` is posted once for each of `amounts`.
    fn ledger(debit: &str, credit: &str, amounts: &[i64]) -> Records {
        let entry = |(amount, number): (&i64, i64)| json!({ "number": number, "source": "x", "debit": debit, "credit": credit, "amount_micro": amount });
        let sum: i64 = amounts.iter().sum();
        Records {
            balances: vec![
                json!({ "account": debit, "balance_micro": sum, "debits_micro": sum }),
                json!({ "account": credit, "balance_micro": -sum, "credits_micro": sum }),
            ],
            entries: amounts.iter().zip(1..).map(entry).collect(),
            purchases: BTreeMap::new(),
            sales: BTreeMap::new(),
        }
    }

    /// Audits a run of 20 s that region `a` bought from `b`, after `plant` has changed their records.
    fn audit_with(plant: impl FnOnce(&mut Records, &mut Records)) -> anyhow::Result<Audited> {
        let receipt = json!({
            "id": "x", "task": "t", "buyer": "a", "provider": "b", "state": "confirmed",
            "billed_ms": 20_000, "amount_micro": 50, "agreed_micro": 50,
        });
        let (mut buyer, mut provider) =
            (ledger("project:p", "partner:b", &[50]), ledger("partner:a", "supplier:s", &[50]));
        buyer.purchases.insert("x".to_owned(), receipt.clone());
        provider.sales.insert("x".to_owned(), receipt);
        plant(&mut buyer, &mut provider);
        check(&BTreeMap::from([("a", buyer), ("b", provider)]), &BTreeMap::from([("t".to_owned(), 20_000)]))
    }

    fn set_in_both(buyer: &mut Records, provider: &mut Records, field: &str, value: &Value) {
        for receipt in buyer.purchases.values_mut().chain(provider.sales.values_mut()) {
            receipt[field] = value.clone();
        }
    }

    fn repost(records: &mut Records, debit: &str, credit: &str, amounts: &[i64]) {
        let Records { balances, entries, .. } = ledger(debit, credit, amounts);
        (records.balances, records.entries) = (balances, entries);
    }

    #[test]
    fn each_planted_discrepancy_fails_the_audit() {
        type Plant = fn(&mut Records, &mut Records);
        assert_eq!(audit_with(|_, _| ()).unwrap().confirmed, 1);
        let cases: [(&str, Plant); 12] = [
            ("debits and credits differ", |buyer, _| buyer.balances[0]["debits_micro"] = json!(51)),
            ("but its entries", |buyer, _| buyer.balances[0]["balance_micro"] = json!(51)),
            ("entry 1 is missing", |buyer, _| buyer.entries[0]["number"] = json!(2)),
            ("is not posted exactly once", |buyer, _| repost(buyer, "project:p", "partner:b", &[50, 50])),
            ("hold the balances", |buyer, _| repost(buyer, "project:p", "partner:c", &[50])),
            ("is not posted exactly once", |_, provider| {
                provider.sales.get_mut("x").unwrap()["agreed_micro"] = json!(9)
            }),
            ("only its provider knows", |buyer, _| buyer.purchases.clear()),
            ("only its buyer knows", |_, provider| provider.sales.clear()),
            ("the parties hold", |buyer, _| buyer.purchases.get_mut("x").unwrap()["billed_ms"] = json!(19_000)),
            ("no final receipt", |buyer, provider| set_in_both(buyer, provider, "state", &json!("interim"))),
            ("ms are charged for", |buyer, provider| set_in_both(buyer, provider, "billed_ms", &json!(20_001))),
            ("ran for 20000 ms", |buyer, provider| set_in_both(buyer, provider, "billed_ms", &json!(1))),
        ];
        for (expected, plant) in cases {
            let error = format!("{:#}", audit_with(plant).expect_err(expected));
            assert!(error.contains(expected), "{expected}: {error}");
        }
    }
}
