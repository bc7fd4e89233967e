//! The spot options of `pool add` and `pool change`, and `pool series`.

mod series_file;

pub use series_file::points_of;

use crate::client::encode;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column};
use crate::{Client, Context, Extra, Reply, read_bytes};
use clap::Args;
use cpi::units::DurationText;
use node_api::spot::{AddPoints, ChangeSpot, SeriesView, SpotView};
use reqwest::Method;
use serde_json::json;
use series_file::SeriesFile;

const SERIES_BYTES_MAX: u64 = 8 << 20;
const COLUMNS: &[Column] = &[
    column("HOUR", "time", Kind::Text),
    column("CO2 G/KWH", "carbon", Kind::Text),
    column("CORE/H", "core_price", Kind::Text),
    column("GIB/H", "memory_price", Kind::Text),
    column("CHIP/H", "chip_price", Kind::Text),
    column("SOURCE", "source", Kind::Text),
];

/// A pool's spot terms.
#[derive(Debug, Args)]
pub(crate) struct SpotArgs {
    /// Sell idle capacity at this discount to tasks that may be preempted.
    #[arg(long, value_name = "PERCENT", value_parser = permille)]
    spot_discount: Option<u32>,
    /// The longest that a preempted run may take to stop. At first 5m.
    #[arg(long, value_name = "TIME", value_parser = milliseconds)]
    spot_notice: Option<u64>,
    /// How long after its start a spot run is not preempted. At first 0.
    #[arg(long, value_name = "TIME", value_parser = milliseconds)]
    spot_min_runtime: Option<u64>,
    /// Sell no more spot capacity.
    #[arg(long, conflicts_with_all = ["spot_discount", "spot_notice", "spot_min_runtime"])]
    no_spot: bool,
}

fn permille(text: &str) -> Result<u32, String> {
    let percent = text.trim_end_matches('%').parse::<f64>().ok().filter(|percent| (0.0..=100.0).contains(percent));
    percent
        .map(|percent| (percent * 10.0).round() as u32)
        .ok_or_else(|| "expected a percentage from 0 to 100".to_owned())
}

fn milliseconds(text: &str) -> Result<u64, String> {
    if matches!(text, "0" | "0s") {
        Ok(0)
    } else {
        Ok(u64::try_from(crate::duration(text)?.as_millis()).unwrap_or(u64::MAX))
    }
}

/// Spot terms in words: `60% off, 2m notice, at least 10m`.
pub(crate) fn terms_text(terms: &SpotView) -> String {
    let time = |ms: u64| DurationText { ms };
    let minimum =
        if terms.min_runtime_ms > 0 { format!(", at least {}", time(terms.min_runtime_ms)) } else { String::new() };
    format!("{}% off, {} notice{minimum}", f64::from(terms.discount_permille) / 10.0, time(terms.notice_ms))
}

impl SpotArgs {
    pub fn is_given(&self) -> bool {
        self.no_spot || self.spot_discount.is_some() || self.spot_notice.or(self.spot_min_runtime).is_some()
    }

    pub async fn apply(&self, pool: &str, context: &Context, client: &Client) -> Result<(), CliError> {
        let path = format!("/v1/pools/{}/spot", encode(pool));
        if self.no_spot {
            client.call(Method::DELETE, &path, Extra::default()).await?;
            context.output.say("spot: off, unless a tariff has spot terms; existing runs keep theirs");
        } else if self.is_given() {
            let mut change = ChangeSpot::default();
            (change.discount_permille, change.notice_ms, change.min_runtime_ms) =
                (self.spot_discount, self.spot_notice, self.spot_min_runtime);
            let terms = client.post_as::<SpotView>(&path, &change).await?;
            context.output.say(format!("spot: {}", terms_text(&terms)));
        }
        Ok(())
    }
}

/// Runs `pool series`.
pub(crate) async fn series(pool: &str, file: Option<String>, clear: bool, context: &Context) -> Result<Exit, CliError> {
    let (client, output, path) = (context.client()?, &context.output, format!("/v1/pools/{}/series", encode(pool)));
    if clear {
        client.call(Method::DELETE, &path, Extra::default()).await?;
        output.say(format!("removed the series of {pool}"));
        return Ok(Exit::Ok);
    }
    let series = match file {
        Some(file) => add_points(&file, &path, context, &client).await?,
        None => client.get_as::<SeriesView>(&path, Vec::new()).await?,
    };
    if !matches!(output.format, Format::Table | Format::Wide) {
        return output.one(&series.json, COLUMNS, "last_known").map(|()| Exit::Ok);
    }
    if series.hours.is_empty() {
        output.say(format!("{pool} has no series"));
        return Ok(Exit::Ok);
    }
    let price = |micro: Option<u64>| micro.map(|micro| format!("{} {}", crate::pool::price(micro), series.currency));
    let rows = series.hours.iter().map(|hour| {
        json!({
            "time": hour.time,
            "carbon": hour.carbon_g_per_kwh,
            "core_price": price(hour.cpu_core_hour_micro),
            "memory_price": price(hour.memory_gib_hour_micro),
            "chip_price": price(hour.chip_hour_micro),
            "source": if Some(&hour.time) > series.last_known.as_ref() { "forecast" } else { "given" },
        })
    });
    output.list(&json!({ "items": rows.collect::<Vec<_>>() }), COLUMNS, "time")?;
    Ok(Exit::Ok)
}

/// Whether a series sets any of the pool's prices in the coming hours. False if the caller cannot read it.
pub(crate) async fn has_price_series(pool: &str, client: &Client) -> bool {
    let path = format!("/v1/pools/{}/series", encode(pool));
    let Ok(series) = client.get_as::<SeriesView>(&path, Vec::new()).await else { return false };
    series.hours.iter().any(|it| it.cpu_core_hour_micro.or(it.memory_gib_hour_micro).or(it.chip_hour_micro).is_some())
}

/// Posts a file to the series at `path`, and warns of each row that does not count as it was written.
async fn add_points(file: &str, path: &str, context: &Context, client: &Client) -> Result<Reply<SeriesView>, CliError> {
    let invalid = |why: String| CliError::usage(format!("{file}: {why}"));
    let text = node_import::decode(&read_bytes(file, SERIES_BYTES_MAX)?)
        .map_err(|_| invalid("is not text: save it as CSV in UTF-8".to_owned()))?;
    let content = SeriesFile::read(&text).map_err(invalid)?;
    if content.states_currency() {
        let current = client.get_as::<SeriesView>(path, Vec::new()).await?;
        content.check_currency(&current.currency).map_err(invalid)?;
    }
    let request = AddPoints { points: content.points() };
    let series = client.post_as::<SeriesView>(path, &request).await?;
    for warning in content.warnings(&series) {
        context.output.say(format!("warning: {file}: {warning}"));
    }
    Ok(series)
}
