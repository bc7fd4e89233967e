//! The clock's guard. It is opened before everything else, and gets its peers and alerts here.

use crate::app::App;
use node_clock::{Clock, ClockParts};

pub(super) async fn start(app: &mut App) -> anyhow::Result<()> {
    let parts = ClockParts { mesh: app.mesh.clone(), members: app.get()?, alerts: app.get()? };
    let parts = app.provide(parts);

    app.get::<Clock>()?.start(parts, &app.stop);
    Ok(())
}
