//! `booking`: buys whole servers for days or months, in any region.

use super::booking_terms::{self, TermsArgs, cancellation_text};
use super::is_table;
use crate::client::{Client, Extra, encode};
use crate::output::{Column, Kind, Output, column, wide};
use crate::{CliError, Context, Exit, ListArgs, confirm, spending};
use clap::{Args, Subcommand};
use consensus_billing::money::{Currency, parse_micro};
use jiff::Timestamp;
use node_api::booking_terms::BookingParty;
use node_api::bookings::{BookingExtension, BookingOfferView, BookingOffers, BookingView, NewBooking};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

const QUOTE_ROUTE: &str = "/v1/bookings:quote";

const OFFER_COLUMNS: &[Column] = &[
    column("REGION", "region", Kind::Text),
    column("POOL", "pool", Kind::Text),
    wide("CLASS", "class", Kind::Text),
    column("SERVERS", "servers", Kind::Text),
    column("MODEL", "chip_model", Kind::Text),
    column("CHIPS", "chip_milli", Kind::Milli),
    wide("CORES", "cpu_milli", Kind::Milli),
    column("FROM", "from", Kind::Text),
    column("UNTIL", "until", Kind::Text),
    column("PER HOUR", "price_hour", Kind::Text),
    column("TOTAL", "total", Kind::Text),
    column("CANCELLATION", "fees", Kind::Text),
];

const COLUMNS: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("NAME", "name", Kind::Text),
    wide("PROJECT", "project", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("BUYER", "buyer", Kind::Text),
    wide("GUEST", "guest", Kind::Text),
    column("REGION", "terms.region", Kind::Text),
    wide("POOL", "terms.pool", Kind::Text),
    column("SERVERS", "terms.servers", Kind::Text),
    column("CHIPS", "terms.chip_milli", Kind::Milli),
    column("FROM", "terms.from", Kind::Text),
    column("UNTIL", "terms.until", Kind::Text),
    wide("PER HOUR", "terms.price_hour", Kind::Text),
    column("TOTAL", "terms.total", Kind::Text),
    wide("CANCELLATION", "terms.fees", Kind::Text),
    wide("CANCELLED BY", "cancelled.user|cancelled.by", Kind::Text),
    wide("WORKERS", "workers", Kind::Text),
    wide("PROBLEM", "problem", Kind::Text),
];

/// The servers and the time to book.
#[derive(Debug, Args)]
pub struct Wanted {
    /// Chips in all, as MODEL:COUNT, MODEL or COUNT. They are rounded up to whole servers.
    #[arg(long, value_name = "CHIPS", visible_alias = "chips")]
    gpus: Option<String>,
    /// The number of servers. Default: as many as the chips need, or 1.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    servers: Option<u32>,
    /// The start: a date, or a date and time; local unless it has an offset. Default: as soon as possible.
    #[arg(long, value_name = "TIME", value_parser = time)]
    from: Option<Timestamp>,
    /// The length, such as 12h or 14d.
    #[arg(long = "for", value_name = "TIME", value_parser = crate::duration)]
    length: Duration,
    /// Only in this region.
    #[arg(long, value_name = "REGION")]
    provider: Option<String>,
    /// Only in this pool.
    #[arg(long, value_name = "POOL")]
    pool: Option<String>,
    /// Book nothing; show the total, and whether the project's limits allow it.
    #[arg(long)]
    dry_run: bool,
}

/// The `booking` subcommands.
#[derive(Debug, Subcommand)]
pub enum BookingCommand {
    /// Shows when and at what price each region would sell such servers.
    #[command(after_help = "Example:\n  causeway booking offers --gpus H800:64 --from 2027-03-01 --for 14d")]
    #[command(mut_arg("dry_run", |flag| flag.hide(true)))]
    Offers(Wanted),
    /// Buys the best offer. Its servers are charged while in service, used or not; tasks with `booking: NAME` run on them.
    #[command(after_help = "Example:\n  causeway booking create pretrain --gpus H800:64 --from 2027-03-01 --for 14d")]
    Create {
        /// The name by which tasks refer to it.
        name: String,
        #[command(flatten)]
        wanted: Wanted,
        /// The highest price of all servers for an hour.
        #[arg(long, value_name = "AMOUNT", value_parser = parse_micro)]
        max_price: Option<u64>,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Lists the bookings that this region has bought or sold.
    List {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows one booking.
    #[command(visible_alias = "show")]
    Get {
        /// Its name or id.
        booking: String,
    },
    /// Keeps a booking's servers for longer.
    #[command(after_help = "Example:\n  causeway booking extend pretrain --for 7d")]
    #[command(group = clap::ArgGroup::new("end").required(true))]
    Extend {
        /// Its name or id.
        booking: String,
        /// The time to add, such as 7d.
        #[arg(long = "for", value_name = "TIME", value_parser = crate::duration, group = "end")]
        length: Option<Duration>,
        /// The new end.
        #[arg(long, value_name = "TIME", value_parser = time, group = "end")]
        until: Option<Timestamp>,
        /// The highest price of all servers for an hour. Default: the present price.
        #[arg(long, value_name = "AMOUNT", value_parser = parse_micro)]
        max_price: Option<u64>,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Ends a booking now. Its runs are stopped, and the time so far is charged, with the fee in its terms.
    #[command(after_help = "Example:\n  causeway booking cancel pretrain")]
    Cancel {
        /// Its name or id.
        booking: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Shows or sets how much of this region's pools other regions can book, and what a cancellation costs them.
    #[command(after_help = "Example:\n  causeway booking terms h800 --share 75 --notice 7d --late-fee 100 --fee 10")]
    Terms(TermsArgs),
}

fn time(text: &str) -> Result<Timestamp, &'static str> {
    let local = || text.parse::<jiff::civil::DateTime>().ok()?.to_zoned_datetime(jiff::tz::TimeZone::system()).ok();
    let parsed = text.parse::<Timestamp>().ok().or_else(|| local().map(|time| time.timestamp()));
    parsed.ok_or("expected a date or a time, such as 2027-03-01 or 2027-03-01T08:00+08:00")
}

fn amount(micro: u64, currency: &str) -> String {
    format!("{} {currency}", Currency::new(currency).rounded(micro.into())).trim_end().to_owned()
}

/// For tables, writes the amounts with their currency and the times without fractions of a second.
fn shorten(output: &Output, terms: &mut Value) {
    if !is_table(output) {
        return;
    }
    let currency = terms["currency"].as_str().unwrap_or_default().to_owned();
    for name in ["price_hour", "total"] {
        terms[name] = json!(amount(terms[format!("{name}_micro")].as_u64().unwrap_or(0), &currency));
    }
    terms["fees"] = json!(cancellation_text(serde_json::from_value(terms["cancellation"].clone()).ok()));
    for name in ["from", "until"] {
        if let Some(at) = terms[name].as_str().and_then(|text| text.parse::<Timestamp>().ok()) {
            terms[name] = json!(format!("{at:.0}"));
        }
    }
}

fn show(output: &Output, view: &BookingView) -> Result<(), CliError> {
    let mut item = json!(view);
    shorten(output, &mut item["terms"]);
    view.problem.iter().for_each(|problem| output.say(problem));
    if let Some(cancelled) = &view.cancelled {
        let side = if cancelled.by == BookingParty::Provider { &view.terms.region } else { &view.buyer };
        let who = cancelled.user.as_ref().unwrap_or(side);
        let fee = amount(cancelled.fee_micro, &view.terms.currency);
        let bound = if view.unconfirmed { "at most " } else { "" };
        output.say(format!("{who} cancelled it as of {}; the fee is {bound}{fee}", cancelled.at));
    }
    output.one(&item, COLUMNS, "id")
}

impl Wanted {
    async fn offers(&self, client: &Client, output: &Output) -> Result<Vec<BookingOfferView>, CliError> {
        let (model, chips) = match self.gpus.as_deref().map(|text| (text, text.rsplit_once(':'))) {
            None => (None, None),
            Some((_, Some((model, count)))) => (Some(model), Some(count)),
            Some((count, None)) if count.parse::<u32>().is_ok() => (None, Some(count)),
            Some((model, None)) => (Some(model), Some("1")),
        };
        if chips.is_some_and(|count| !matches!(count.parse::<u32>(), Ok(1..))) {
            return Err(CliError::usage("--gpus: expected MODEL:COUNT with a whole count, such as H800:64"));
        }
        if !(60..=366 * 86_400).contains(&self.length.as_secs()) {
            return Err(CliError::usage("--for: expected a length from a minute to a year, such as 12h or 14d"));
        }
        let query = vec![
            ("chip_model", model.map(str::to_owned)),
            ("chips", chips.map(str::to_owned)),
            ("servers", self.servers.map(|servers| servers.to_string())),
            ("from", self.from.map(|from| from.to_string())),
            ("duration_s", Some(self.length.as_secs().to_string())),
            ("region", self.provider.clone()),
        ];
        let offers = client.get_as::<BookingOffers>("/v1/booking-offers", query).await?;
        for (region, why) in &offers.refusals {
            output.say(format!("{region} refused: {why}"));
        }

        let mut silent = offers.unreachable.clone();
        silent.retain(|region| !offers.refusals.contains_key(region));
        if !silent.is_empty() {
            output.say(format!("no response from {}", silent.join(", ")));
        } else if offers.items.is_empty() && offers.refusals.is_empty() {
            output.say(
                "no bookable server class is that large, or sold for that long (90 days by default), or its \
                provider's terms allow less of it; see `causeway pool list`",
            );
        }
        Ok(offers.items.iter().filter(|it| self.pool.as_ref().is_none_or(|pool| *pool == it.pool)).cloned().collect())
    }
}

fn path(booking: &str, action: &str) -> String {
    format!("/v1/bookings/{}{action}", encode(booking))
}

/// Runs a subcommand.
pub async fn run(command: BookingCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    let failed = |message: String| CliError::Failed { message, exit: Exit::Failed };
    let view = match command {
        BookingCommand::Offers(wanted) => {
            let mut page = json!({ "items": wanted.offers(&client, output).await? });
            page["items"].as_array_mut().into_iter().flatten().for_each(|offer| shorten(output, offer));
            return output.list(&page, OFFER_COLUMNS, "region").map(|()| Exit::Ok);
        }
        BookingCommand::List { list } => {
            let mut page = client.list("/v1/bookings", list.query(), list.all).await?;
            page["items"].as_array_mut().into_iter().flatten().for_each(|item| shorten(output, &mut item["terms"]));
            return output.list(&page, COLUMNS, "id").map(|()| Exit::Ok);
        }
        BookingCommand::Terms(arguments) => return booking_terms::run(arguments, &client, output).await,
        BookingCommand::Get { booking } => client.get_as::<BookingView>(&path(&booking, ""), Vec::new()).await?,
        BookingCommand::Create { name, wanted, max_price, yes } => {
            let offers = wanted.offers(&client, output).await?;
            let offer = offers.iter().find(|offer| max_price.is_none_or(|most| offer.price_hour_micro <= most));
            let none = "no region that responded sells such servers for that long within the price; see `causeway booking offers`";
            let offer = offer.ok_or_else(|| failed(none.to_owned()))?;
            // Without a question, only the time that was asked for is bought.
            if offer.delayed && (yes || wanted.from.is_some()) {
                return Err(failed(format!(
                    "no such servers are free then; the earliest start is --from {}",
                    offer.from
                )));
            }
            let (servers, total) = (offer.servers, amount(offer.total_micro, &offer.currency));
            let place = format!("{}/{}", offer.region, offer.pool);
            output.say(format!("cancellation: {}", cancellation_text(offer.cancellation)));

            let mut new = NewBooking::default();
            (new.name, new.region, new.servers) = (name, offer.region.clone(), servers);
            (new.pool, new.class) = (offer.pool.clone(), offer.class.clone());
            new.from = (offer.delayed || wanted.from.is_some()).then(|| offer.from.clone());
            (new.duration_s, new.currency) = (wanted.length.as_secs(), offer.currency.clone());
            new.cancellation = offer.cancellation;
            // Under a tariff, the mean price moves a little with the start.
            new.price_hour_micro_max = max_price.unwrap_or(offer.price_hour_micro + offer.price_hour_micro / 1000);

            let question =
                format!("book {servers} servers of {place} from {} until {} for {total}", offer.from, offer.until);
            if wanted.dry_run {
                output.say(format!("it would {question}"));
                match spending::request_quote(&client, QUOTE_ROUTE, &new).await {
                    Ok(quote) => spending::preview_quote(output, &quote, &new),
                    Err(error) => output.say(format!("the cost is not available: {error}")),
                }
                return Ok(Exit::Ok);
            }

            let route = spending::announce_and_hold(&client, output, (QUOTE_ROUTE, "/v1/bookings"), &new).await?;
            confirm(&question, yes)?;
            client.post_as::<BookingView>(&route, &new).await?
        }
        BookingCommand::Extend { booking, length, until, max_price, yes } => {
            let known = client.get_as::<BookingView>(&path(&booking, ""), Vec::new()).await?;
            let later = || known.terms.until.parse::<Timestamp>().ok()?.checked_add(length?).ok();
            let until = until.or_else(later).ok_or_else(|| CliError::usage("--for: that is too long"))?;
            let hour_micro = max_price.unwrap_or(known.terms.price_hour_micro);
            let price = amount(hour_micro, &known.terms.currency);

            let extension = BookingExtension { until: until.to_string(), price_hour_micro_max: max_price };
            let route = path(&booking, "/extend");
            let route =
                spending::announce_and_hold(&client, output, (&format!("{route}:quote"), &route), &extension).await?;

            confirm(&format!("keep the booking {booking} until {until:.0} at up to {price} per hour"), yes)?;
            client.post_as::<BookingView>(&route, &extension).await?
        }
        BookingCommand::Cancel { booking, yes } => {
            // The permission to cancel does not include that to read.
            let known = client.get_as::<BookingView>(&path(&booking, ""), Vec::new()).await.ok();
            let fee = known.as_ref().filter(|known| known.project.is_some()).and_then(|known| {
                let micro = known.cancellation_fee_micro.filter(|micro| *micro > 0)?;
                Some(format!(", for a fee of {}", amount(micro, &known.terms.currency)))
            });

            confirm(&format!("end the booking {booking} and stop its runs{}", fee.unwrap_or_default()), yes)?;
            client.call_as::<BookingView>(Method::POST, &path(&booking, "/cancel"), Extra::default()).await?
        }
    };
    show(output, &view)?;
    Ok(if view.unconfirmed { Exit::Unavailable } else { Exit::Ok })
}
