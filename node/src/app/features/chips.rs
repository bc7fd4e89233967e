//! The identifiers of single chips, which their owner resolves.

use crate::app::App;
use node_chips::{ChipParts, Chips};
use node_registry::chips::ChipResolver;
use node_registry::interface::Registry;
use std::sync::Arc;

pub(super) async fn start(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    let chips = Chips::start(ChipParts {
        me: app.get::<Arc<dyn Registry>>()?.me(),
        records: app.records.clone(),
        mesh: app.mesh.clone(),
        members: placement.members.clone(),
        hosts: app.get()?,
        plugins: placement.plugins.clone(),
        negotiation: placement.negotiation.clone(),
        identifiers: app.get()?,
        dictionary: app.get()?,
    });

    placement.tasks.resolve_with(chips.clone());
    app.provide::<Arc<dyn ChipResolver>>(chips.clone());
    app.provide(chips);
    Ok(())
}
