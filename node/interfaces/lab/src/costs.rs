//! The end of the demo: what each task cost, and that buyer and provider hold the same signed amount.

use crate::job::TaskOutcome;
use crate::process::Shell;
use consensus_billing::money::decimal;
use node_api::billing::{ReceiptState, ReceiptView};
use std::time::{Duration, Instant};

/// How long both parties may take to sign.
const SIGNING_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until the region of `shell` has a receipt that both signed, and verifies it.
async fn confirmed(shell: &Shell, id: &str) -> anyhow::Result<ReceiptView> {
    let begin = Instant::now();
    loop {
        let is_late = begin.elapsed() > SIGNING_TIMEOUT;
        match shell.json(&["receipt", "show", id]).await {
            Ok(json) => {
                let receipt: ReceiptView = serde_json::from_value(json)?;
                if receipt.state == ReceiptState::Confirmed {
                    receipt.verify()?;
                    return Ok(receipt);
                }
                anyhow::ensure!(!is_late, "the receipt is {}", receipt.state.name());
            }
            Err(error) if is_late => return Err(error),
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn compare(task: &str, origin: &Shell, shell_of: &impl Fn(&str) -> Shell) -> anyhow::Result<String> {
    let bought = confirmed(origin, task).await?;
    let sold = confirmed(&shell_of(&bought.provider), &bought.id).await?;
    let amount = |receipt: &ReceiptView| format!("{} {}", decimal(receipt.amount_micro.into()), receipt.currency);
    anyhow::ensure!(
        amount(&bought) == amount(&sold),
        "{} at the buyer, {} at the provider",
        amount(&bought),
        amount(&sold)
    );
    let (price, ReceiptView { billed_ms, buyer, provider, .. }) = (decimal(bought.price_hour_micro.into()), &bought);
    let holders = match buyer == provider {
        true => format!("{buyer} ran it itself, and charged its project"),
        false => format!("{buyer} and {provider} hold the same signed amount"),
    };
    Ok(format!("{} for {billed_ms} ms at {price} an hour; {holders}", amount(&bought)))
}

/// Prints the cost of each task. Returns whether all receipts match.
pub(crate) async fn show(tasks: &[TaskOutcome], origin: &Shell, shell_of: impl Fn(&str) -> Shell) -> bool {
    println!("\nCost, from the receipts that buyer and provider both signed:");
    let width = tasks.iter().map(|task| task.name.len()).max().unwrap_or(0);
    let mut all_match = true;
    for task in tasks {
        let line = compare(&task.id, origin, &shell_of).await;
        all_match &= line.is_ok();
        println!("  {:<width$}  {}", task.name, line.unwrap_or_else(|error| format!("FAILED: {error:#}")));
    }
    all_match
}
