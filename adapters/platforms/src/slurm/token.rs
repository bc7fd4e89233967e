//! The JWT for slurmrestd: from the vault, a file or a command.

use super::config::SlurmConfig;
use super::site::Site;
use adapter_contract::contract::AdapterError;
use adapter_contract::sync::lock;
use adapter_contract::vault::Secret;
use adapter_protocol::plugin::credential;
use cpi::reason::ReasonCode;
use jiff::{SignedDuration, Timestamp};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// Maximum size of a token file or of a command's output.
const BYTES_MAX: u64 = 64 << 10;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest interval between two runs of the command.
const COMMAND_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The lifetime assumed for a command's token that has no `exp` claim.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(450);
/// How long before a vault token expires the health asks for a new one.
const WARNING: SignedDuration = SignedDuration::from_hours(24);

#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum TokenSource {
    #[serde(rename = "credential")]
    Vault(String),
    File(PathBuf),
    Command(Vec<String>),
}

#[derive(Default)]
struct State {
    token: Option<Secret>,
    /// When the command last ran, and for how long its result is used.
    fetched: Option<(Instant, Duration)>,
    /// Why the command last failed.
    failure: Option<String>,
}

pub(super) struct Tokens {
    source: Option<TokenSource>,
    state: Mutex<State>,
    /// Held while the command runs.
    running: tokio::sync::Mutex<()>,
}

fn unavailable(why: impl Into<String>) -> AdapterError {
    AdapterError::passing(ReasonCode::NotPermitted, why)
}

/// Extracts the token from text that may have a BOM, white space, quotes, or `SLURM_JWT=` as `scontrol token` prints it.
fn parse(bytes: &[u8]) -> Option<Secret> {
    let text = std::str::from_utf8(bytes).ok()?.trim_start_matches('\u{feff}');
    let text = text.split_once("SLURM_JWT=").map_or(text, |(_, rest)| rest.lines().next().unwrap_or_default());
    let token = text.trim().trim_matches(['"', '\'']);
    (!token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic())).then(|| Secret::new(token.into()))
}

/// The token's `exp` claim. The signature is Slurm's to verify.
fn expiry(token: &Secret) -> Option<Timestamp> {
    let claims = data_encoding::BASE64URL_NOPAD.decode(token.expose().split(|byte| *byte == b'.').nth(1)?).ok()?;
    Timestamp::from_second(serde_json::from_slice::<serde_json::Value>(&claims).ok()?["exp"].as_i64()?).ok()
}

async fn read_bounded(reader: impl AsyncRead + Unpin) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(BYTES_MAX + 1).read_to_end(&mut bytes).await?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(std::io::Error::other(format!("more than {BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

async fn run(argv: &[String]) -> std::io::Result<Secret> {
    let failed = |why: &str| std::io::Error::other(why.to_owned());
    let (program, arguments) = argv.split_first().ok_or_else(|| failed("no program"))?;
    let mut command = tokio::process::Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    let (stdout, stderr) = child.stdout.take().zip(child.stderr.take()).ok_or_else(|| failed("no pipe"))?;
    let finished = async { tokio::try_join!(read_bounded(stdout), read_bounded(stderr), child.wait()) };
    let (stdout, stderr, status) =
        tokio::time::timeout(COMMAND_TIMEOUT, finished).await.map_err(|_| failed("no result within 5 s"))??;
    if !status.success() {
        let stderr = String::from_utf8_lossy(&stderr);
        let last: String = stderr.trim().lines().next_back().unwrap_or_default().chars().take(200).collect();
        return Err(failed(&format!("{status}: {last}")));
    }
    parse(&stdout).ok_or_else(|| failed("its output is not a token"))
}

impl Tokens {
    pub fn new(config: &SlurmConfig, site: &Site) -> Self {
        let source = (config.credential.clone().map(TokenSource::Vault))
            .or_else(|| site.token_file.clone().map(TokenSource::File))
            .or_else(|| site.token_command.clone().map(TokenSource::Command));
        Self::from_source(source)
    }

    pub fn from_source(source: Option<TokenSource>) -> Self {
        Self { source, state: Mutex::default(), running: tokio::sync::Mutex::default() }
    }

    /// Whether requests carry a token.
    pub fn is_used(&self) -> bool {
        self.source.is_some()
    }

    /// Stores the vault token that came with the current call, for requests outside any call.
    pub fn keep(&self) {
        if let Some(TokenSource::Vault(name)) = &self.source
            && let Some(given) = credential(name)
        {
            lock(&self.state).token = parse(given.expose());
        }
    }

    /// The token for the next request.
    pub async fn current(&self) -> Result<Option<Secret>, AdapterError> {
        let token = match &self.source {
            None => return Ok(None),
            Some(TokenSource::Vault(name)) => {
                self.keep();
                let token = lock(&self.state).token.clone();
                token.ok_or_else(|| unavailable(format!("the credential {name:?} is missing or is not a token")))?
            }
            Some(TokenSource::File(path)) => {
                let failed = |why: String| unavailable(format!("token_file {}: {why}", path.display()));
                let read = async { read_bounded(tokio::fs::File::open(path).await?).await };
                let bytes = read.await.map_err(|error| failed(error.to_string()))?;
                let token = parse(&bytes).ok_or_else(|| failed("its content is not a token".to_owned()))?;
                lock(&self.state).token = Some(token.clone());
                token
            }
            Some(TokenSource::Command(argv)) => self.renewed(argv).await?,
        };
        Ok(Some(token))
    }

    /// Runs the command after two thirds of the last token's lifetime. If it fails, the last token stays in use.
    async fn renewed(&self, argv: &[String]) -> Result<Secret, AdapterError> {
        let _running = self.running.lock().await;
        let is_due = lock(&self.state).fetched.is_none_or(|(at, period)| at.elapsed() >= period);
        if is_due {
            let result = run(argv).await;
            let mut state = lock(&self.state);
            let mut period = COMMAND_INTERVAL_MIN;
            match result {
                Ok(token) => {
                    let left = |at: Timestamp| at.duration_since(Timestamp::now()).try_into().unwrap_or_default();
                    period = period.max(expiry(&token).map_or(LIFETIME_DEFAULT, left) * 2 / 3);
                    (state.token, state.failure) = (Some(token), None);
                }
                Err(error) => state.failure = Some(format!("token_command failed: {error}")),
            }
            state.fetched = Some((Instant::now(), period));
        }
        let state = lock(&self.state);
        // `scontrol token` fails while the controller is down, so this is not a matter of permission.
        let failed = || AdapterError::passing(ReasonCode::AdapterDown, state.failure.clone().unwrap_or_default());
        state.token.clone().ok_or_else(failed)
    }

    /// Records that Slurm may have rejected the token, so that the command runs again soon.
    pub fn distrust(&self) {
        if let Some((_, period)) = &mut lock(&self.state).fetched {
            *period = COMMAND_INTERVAL_MIN;
        }
    }

    /// When the token expired, if it has.
    pub fn expired(&self) -> Option<Timestamp> {
        lock(&self.state).token.as_ref().and_then(expiry).filter(|at| *at <= Timestamp::now())
    }

    /// Health notes: a failing command, and the expiry of a token that nothing here renews.
    pub fn notes(&self) -> Vec<String> {
        let (state, now) = (lock(&self.state), Timestamp::now());
        let note = state.token.as_ref().and_then(expiry).and_then(|at| match &self.source {
            Some(TokenSource::Vault(name)) if at <= now => {
                Some(format!("the token expired at {at}: replace it with `causeway vault put {name}`"))
            }
            _ if at <= now => Some(format!("the token expired at {at}")),
            Some(TokenSource::Command(_)) if state.failure.is_none() => None,
            Some(TokenSource::Vault(name)) if at.duration_since(now) < WARNING => Some(format!(
                "the token expires soon, at {at}: replace it with `causeway vault put {name}`, or set token_command"
            )),
            _ => Some(format!("the token expires at {at}")),
        });
        // Without a token, each request reports the failure itself.
        state.failure.clone().filter(|_| state.token.is_some()).into_iter().chain(note).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn tokens(key: &str, value: Value) -> Tokens {
        let (config, site) = Site::read(json!({ "url": "unix:/s", key: value })).unwrap();
        Tokens::new(&config, &site)
    }

    fn jwt(exp: i64) -> String {
        format!("h.{}.s", data_encoding::BASE64URL_NOPAD.encode(json!({ "exp": exp }).to_string().as_bytes()))
    }

    #[tokio::test]
    async fn file_is_read_again_and_its_expiry_is_reported() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let tokens = tokens("token_file", json!(file.path()));
        assert!(tokens.current().await.unwrap_err().to_string().contains("not a token"));
        for (exp, note) in [(4_102_444_800, "expires at 2100-01-01T00:00:00Z"), (1, "expired at 1970")] {
            std::fs::write(file.path(), format!("\u{feff}export SLURM_JWT=\"{}\"\r\n", jwt(exp))).unwrap();
            assert_eq!(tokens.current().await.unwrap().unwrap().expose(), jwt(exp).as_bytes());
            assert!(tokens.notes()[0].contains(note), "{:?}", tokens.notes());
        }
        std::fs::write(file.path(), "x".repeat(1 << 20)).unwrap();
        assert!(tokens.current().await.unwrap_err().to_string().contains("more than"));
    }

    #[tokio::test]
    async fn command_runs_once_per_token_and_a_failure_keeps_the_last_token() {
        let dir = tempfile::tempdir().unwrap();
        let token = jwt(Timestamp::now().as_second() + 1800);
        // The second run fails, because the folder exists.
        let script = format!("mkdir \"$0\" && echo SLURM_JWT={token}");
        let tokens = tokens("token_command", json!(["sh", "-c", script, dir.path().join("ran")]));
        for _ in 0..2 {
            assert_eq!(tokens.current().await.unwrap().unwrap().expose(), token.as_bytes());
            assert!(tokens.notes().is_empty(), "{:?}", tokens.notes());
        }
        let (at, period) = lock(&tokens.state).fetched.unwrap();
        assert!((1000..=1200).contains(&period.as_secs()), "{period:?}");
        lock(&tokens.state).fetched = Some((at, Duration::ZERO));
        assert_eq!(tokens.current().await.unwrap().unwrap().expose(), token.as_bytes());
        assert!(tokens.notes()[0].contains("token_command failed: exit status: 1: mkdir"), "{:?}", tokens.notes());
    }
}
