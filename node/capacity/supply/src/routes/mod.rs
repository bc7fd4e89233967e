//! HTTP routes of pools, adapters and operations on machines.

mod adapters;
mod additions;
mod booking_terms;
mod chip_names;
mod elastic;
mod guests;
mod hosts;
mod leaving;
mod market;
mod operations;
mod pools;
pub(crate) mod runner;
mod spending;
mod workers;

use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        pools::list => Region(Catalog),
        pools::inventory => Region(Inspect),
        pools::cordon => Region(Pools),
        pools::uncordon => Region(Pools),
        pools::drain => Region(Pools),
        pools::signal => Region(Pools),
        market::set_spot => Region(Pools),
        market::remove_spot => Region(Pools),
        booking_terms::list_booking_terms => Region(Inspect),
        booking_terms::set_booking_terms => Region(Pools),
        booking_terms::remove_booking_terms => Region(Pools),
        market::series => Region(Inspect),
        market::add_points => Region(Pools),
        market::remove_series => Region(Pools),
        elastic::list_elastic => Region(Inspect),
        elastic::show_elastic => Region(Inspect),
        elastic::set_elastic => Region(Adapters),
        elastic::remove_elastic => Region(Adapters),
        guests::guests => Region(Inspect),
        guests::evict => Region(Pools),
        pools::cordon_region => Region(Pools),
        pools::uncordon_region => Region(Pools),
        pools::drain_region => Region(Pools),
        adapters::list => Region(Inspect),
        adapters::register => Region(Adapters),
        adapters::show => Region(Inspect),
        adapters::remove => Region(Adapters),
        adapters::swap => Region(Adapters),
        adapters::rollback => Region(Adapters),
        adapters::reset => Region(Adapters),
        adapters::logs => Region(Inspect),
        adapters::servers => Region(Inspect),
        adapters::volumes => Region(Inspect),
        adapters::begin_test => Region(Adapters),
        adapters::test => Region(Inspect),
        additions::begin_addition => Region(Adapters),
        additions::addition => Region(Adapters),
        additions::cancel_addition => Region(Adapters),
        hosts::list => Region(Inspect),
        hosts::show => Region(Inspect),
        hosts::check => Region(Pools),
        hosts::exclude => Region(Pools),
        hosts::put_back => Region(Pools),
        workers::list => Region(Inspect),
        workers::invite => Region(Adapters),
        workers::show => Region(Inspect),
        workers::remove => Region(Adapters),
        leaving::leave => Region(Members),
        workers::set_network => Region(Pools),
        workers::readmit => Region(Adapters),
        workers::drain => Region(Pools),
        workers::uncordon => Region(Pools),
        spending::quote_operation => AnyProject(Machines),
        operations::begin => AnyProject(Machines),
        operations::list => AnyProject(Machines),
        operations::get => AnyProject(Machines),
        operations::look => AnyProject(Machines),
        operations::call_back => Open,
    ]
}
