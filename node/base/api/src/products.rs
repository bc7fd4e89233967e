//! What invoices and exports call the things that are sold, and their units.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What is charged for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Product {
    /// Tasks on guaranteed capacity.
    #[default]
    Compute,
    /// Runs that their provider may preempt.
    Spot,
    /// Replicas of services, on guaranteed capacity.
    Service,
    /// Workspaces, on guaranteed capacity.
    Workspace,
    /// Booked servers, while they are in service.
    Booking,
    /// A run on a booking. Its time is part of the booking's, so it has no quantity.
    BookedRun,
    /// The fee for cancelling a booking.
    CancellationFee,
    /// A provisioned machine.
    Machine,
    /// A reservation on a platform.
    Reservation,
    /// Lasting volumes, and copies of datasets.
    Storage,
    /// Data that left the provider's region.
    Egress,
}

impl Product {
    /// Its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Compute => "compute",
            Self::Spot => "spot",
            Self::Service => "service",
            Self::Workspace => "workspace",
            Self::Booking => "booking",
            Self::BookedRun => "booked_run",
            Self::CancellationFee => "cancellation_fee",
            Self::Machine => "machine",
            Self::Reservation => "reservation",
            Self::Storage => "storage",
            Self::Egress => "egress",
        }
    }
}

/// The unit of a quantity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum InvoiceUnit {
    /// A chip for an hour, with the cores and memory that were leased with it.
    ChipHour,
    /// A core for an hour, with its memory.
    CoreHour,
    /// An hour of a lease that has neither, such as a stopped machine.
    Hour,
    /// A GiB that is stored for an hour.
    GibHour,
    /// A GiB that is sent.
    Gib,
    /// One fee.
    Fee,
}

impl InvoiceUnit {
    /// Its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::ChipHour => "chip_hour",
            Self::CoreHour => "core_hour",
            Self::Hour => "hour",
            Self::GibHour => "gib_hour",
            Self::Gib => "gib",
            Self::Fee => "fee",
        }
    }
}

/// How a charge follows from a quantity and a price. Its amount is their product, less the discount and the credit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Pricing {
    /// What it is for.
    pub product: Product,
    /// The unit of the quantity.
    pub unit: InvoiceUnit,
    /// The quantity, in billionths of the unit.
    pub quantity_nano: i64,
    /// The price of a unit before any discount. Null without a quantity, and if the discount is 100 %.
    pub unit_price_micro: Option<i64>,
    /// Whether that price is an average, because of several rates or a corrected amount.
    #[serde(default)]
    pub is_average: bool,
    /// What corrections and credit notes have taken off the amount.
    pub credit_micro: i64,
}
