//! The price flags, and warnings about the prices of this region's pools, for the commands that set or check them.

use crate::output::Output;
use crate::{CliError, Client};
use node_api::pools::PoolView;
use node_api::prices::{PriceWarning, PricedPool};
#[cfg(target_os = "linux")]
use node_config::Config;
use node_import::values::HourlyPrice;

pub(crate) fn parse_flag(text: &str) -> Result<HourlyPrice, String> {
    HourlyPrice::parse(text, "")
}

/// Refuses a core, memory or chip price whose sign or code contradicts `currency`, which is empty if it is unknown.
pub(crate) fn check_flags(prices: [Option<HourlyPrice>; 3], currency: &str) -> Result<(), CliError> {
    for (flag, price) in ["--core-price", "--memory-price", "--chip-price"].into_iter().zip(prices) {
        let Some(price) = price else { continue };
        price.check_currency(currency).map_err(|why| CliError::Usage {
            message: format!("{flag} {why}"),
            hint: Some("name the currency with --currency, and give every price in it".to_owned()),
        })?;
    }
    Ok(())
}

pub(crate) async fn own_pools(client: &Client) -> Result<Vec<PricedPool>, CliError> {
    let query = vec![("own", Some("true".to_owned())), ("limit", Some("1000".to_owned()))];
    Ok(client.list_as::<PricedPool>("/v1/pools", query, true).await?.items.clone())
}

/// Adds the terms of sale to some of this region's pools, if the caller may read them.
pub(crate) async fn with_terms(client: &Client, pools: &[PoolView]) -> Vec<PricedPool> {
    let own = own_pools(client).await.unwrap_or_default();
    let priced = pools.iter().map(|pool| {
        let mut priced =
            own.iter().find(|it| it.pool.name == pool.name).cloned().unwrap_or_else(|| pool.clone().into());
        priced.pool = pool.clone();
        priced
    });
    priced.collect()
}

fn print(output: &Output, warnings: &[PriceWarning]) {
    warnings.iter().for_each(|warning| output.say(format!("warning: {}; {}", warning.summary, warning.next_step)));
}

/// Prints the warnings about a pool that has just been changed, and returns it. A failure leaves the change a success.
pub(crate) async fn warn_of_pool(client: &Client, output: &Output, name: &str) -> Option<PricedPool> {
    let pools = own_pools(client)
        .await
        .inspect_err(|error| output.say(format!("note: the pool's prices were not checked: {error}")));
    let pool = pools.ok()?.into_iter().find(|it| it.pool.name == name)?;
    print(output, &pool.price_warnings);
    Some(pool)
}

/// What the configuration alone shows: it knows neither tariffs nor the chips that a node detects.
#[cfg(target_os = "linux")]
pub(crate) fn of_config(config: &Config) -> Vec<PriceWarning> {
    let warnings = config.pools.iter().filter(|pool| pool.price.chip_hour_micro == Some(0)).filter_map(|pool| {
        let has_chips = pool.classes.iter().any(|class| class.per_server.chip_milli > 0);
        let summary = format!("pool {} offers its chips for nothing, unless a tariff prices them", pool.name);
        let next_step = "if that is not intended, set `chip_hour_micro` in the pool's `price`";
        has_chips.then(|| PriceWarning::new(node_api::prices::PriceProblem::FreeChips, summary, next_step))
    });
    warnings.collect()
}

/// Prints the warnings about a node that has been set up. Without a client, only its configuration is checked.
#[cfg(target_os = "linux")]
pub async fn warn_of_node(client: Option<Client>, config: &Config, output: &Output) {
    if let Some(client) = client
        && let Ok(pools) = own_pools(&client).await
    {
        return pools.iter().for_each(|pool| print(output, &pool.price_warnings));
    }
    print(output, &of_config(config));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_or_code_must_fit_the_currency() {
        let check = |text: &str, currency: &str| check_flags([None, None, Some(parse_flag(text).unwrap())], currency);
        for (text, currency) in
            [("2", ""), ("2", "CNY"), ("$2", "HKD"), ("￥2", "CNY"), ("¥2", "JPY"), ("2 EUR", "EUR")]
        {
            assert!(check(text, currency).is_ok(), "{text} in {currency}");
        }
        for (text, currency) in [("$2", "CNY"), ("2 dollars", "CNY"), ("¥2", "USD"), ("HK$2", "USD"), ("$2", "")] {
            let message = check(text, currency).unwrap_err().to_string();
            assert!(message.starts_with("--chip-price is in "), "{message}");
        }
    }

    #[test]
    fn a_mark_that_changes_the_amount_is_refused() {
        for text in ["(2)", "$(2)", "2-", "-$2", "2%", "2/TB", "2/month"] {
            assert!(parse_flag(text).is_err(), "{text}");
        }
    }
}
