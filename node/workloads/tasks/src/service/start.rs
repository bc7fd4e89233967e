//! The task service's background tasks: deferred tasks, builds of environments, and events for subscribers.

use super::TaskService;
use node_api::tasks::EventView;
use node_telemetry::background;
use std::sync::Arc;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

/// How many events a slow subscriber may fall behind.
pub(super) const EVENTS_LAG_MAX: usize = 8_192;

impl TaskService {
    /// Spawns the background tasks, which run until `stop` is cancelled.
    pub fn spawn_background_tasks(self: &Arc<Self>, stop: &CancellationToken) {
        let mut watch = self.watch();
        background::spawn("deferred_tasks", super::deferred::driver::run(Arc::clone(self), stop.clone()));
        let interval = super::environments::builds::SWEEP_INTERVAL;
        background::every("environments", interval, stop, Arc::clone(self), TaskService::sweep_environments);
        let builds = super::environments::spending::watch_builds(Arc::clone(self), stop.clone());
        background::spawn("environment_builds", builds);

        let service = Arc::clone(self);
        let sender = self.event_views.clone();
        let stop = stop.clone();
        background::spawn("task_events", async move {
            while let Some(next) = stop.run_until_cancelled(watch.recv()).await {
                match next {
                    // Render only if there are subscribers.
                    Ok((index, event)) if sender.receiver_count() > 0 => {
                        let _ = sender.send(service.show_event(index, &event));
                    }
                    // Subscribers detect a gap from the indexes and read the missing events.
                    Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return,
                }
            }
        });
    }

    /// Subscribes to new events of all tasks, as the API shows them. A slow reader may miss some, which shows as a gap in
    /// the indexes.
    pub fn subscribe_events(&self) -> broadcast::Receiver<EventView> {
        self.event_views.subscribe()
    }
}
