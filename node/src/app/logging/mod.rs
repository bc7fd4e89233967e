//! Sets up the node's log on standard error, as `[log]` configures.

mod repeats;

use node_config::{LogConfig, LogFormat};
use repeats::RepeatFilter;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Starts the log.
///
/// # Errors
/// `log.level` is not a valid filter, or logging was already set up.
pub fn start_tracing(config: &LogConfig) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(&config.level)?;
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    let started = match config.format {
        LogFormat::Text => builder
            .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()))
            .finish()
            .with(RepeatFilter::default())
            .try_init(),
        LogFormat::Json => builder.json().flatten_event(true).finish().with(RepeatFilter::default()).try_init(),
    };
    started.map_err(|error| anyhow::anyhow!("cannot set up logging: {error}"))
}
