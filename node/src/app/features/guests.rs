//! The background work for guests. Their trace and their bans start with placement, so that they miss no run.

use crate::app::App;
use node_guests::Guests;
use std::sync::Arc;

pub(super) async fn start(app: &mut App) -> anyhow::Result<()> {
    let guests: Arc<Guests> = app.get()?;
    guests.enforce_grace(app.placement()?.logs.as_ref().clone(), &app.stop);
    guests.keep_for(app.config.guests.retention_days, &app.stop);
    Ok(())
}
