//! `login` and `logout`.

use super::select::Selection;
use super::store::{Contexts, Method, Saved};
use crate::access::invitation::Link;
use crate::client::{Client, Extra};
use crate::exit::{CliError, Exit};
use crate::find::{Target, is_loopback};
use crate::{Context, Format, Reply, installed, secret, terminal};
use clap::Args;
use node_api::access::{DeviceLogin, DevicePending, DevicePoll, Identity, NewSession, Session};
use serde_json::{Value, json};
use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};
use zeroize::Zeroizing;

/// Arguments of `login`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  causeway login alice\n  \
    causeway login --sso --addr node.example.org:7480 --project vision\n  \
    causeway login --token-stdin --name ci < token.txt\n\n\
    Without a user or method, it logs in to the selected context in the same way as last time.")]
pub struct LoginArgs {
    /// The user. The password comes from a prompt, or from the first line of standard input.
    #[arg(value_name = "USER", group = "method")]
    account: Option<String>,
    /// The same as USER.
    #[arg(long, value_name = "USER", group = "method")]
    user: Option<String>,
    /// Use single sign-on: approve the login in a browser on any device.
    #[arg(long, group = "method")]
    sso: bool,
    /// Save an existing API token, from a prompt or from standard input.
    #[arg(long, group = "method")]
    token_stdin: bool,
    /// Read the password from standard input. That is the default if it is not a terminal.
    #[arg(long, conflicts_with_all = ["sso", "token_stdin"])]
    password_stdin: bool,
    /// Join a project with this invitation link. If it allows a new account, USER may be a new name.
    #[arg(long, value_name = "LINK")]
    invitation: Option<String>,
    /// The name of the context. Default: USER@REGION.
    #[arg(long, value_name = "NAME", value_parser = context_name)]
    name: Option<String>,
}

fn context_name(text: &str) -> Result<String, String> {
    let fits = text.chars().count() <= 128 && text.starts_with(char::is_alphanumeric);
    if fits && text.chars().all(|c| c.is_alphanumeric() || "@._-".contains(c)) {
        return Ok(text.to_owned());
    }
    Err("expected up to 128 letters, digits and @._- beginning with a letter or digit".to_owned())
}

fn client(context: &Context, target: &Target, token: Option<&str>) -> Result<Client, CliError> {
    let key = token.map(|token| Zeroizing::new(token.to_owned()));
    Client::new(Target { key, ..target.clone() }, context.request_timeout())
}

/// Logs in, saves the context and makes it current.
pub async fn login(arguments: LoginArgs, context: &Context) -> Result<Exit, CliError> {
    let (file, contexts) = (context.selector.file()?, context.selector.read()?);
    let link = arguments.invitation.as_deref().map(Link::parse).transpose()?;
    let mut wanted = context.wanted().clone();
    if let Some(link) = &link {
        (wanted.addr, wanted.region, wanted.data_dir) = (Some(link.address.clone()), None, None);
    }
    let Selection { target, context: previous } =
        context.selector.select(&wanted, &contexts, installed::running_nodes())?;
    let address = checked_address(&target)?;
    let user = arguments.account.or(arguments.user);
    let method = match &previous {
        _ if arguments.sso => Method::Sso,
        _ if arguments.token_stdin => Method::Token,
        Some((_, saved)) if user.is_none() && !arguments.password_stdin => saved.method,
        _ => Method::Password,
    };
    let anonymous = client(context, &target, None)?;
    check_node(&anonymous).await?;
    let invitation = match &link {
        Some(link) => Some(link.inspect(&anonymous).await?),
        None => None,
    };
    let mut is_new_user = false;
    let token = match method {
        Method::Sso => with_device(&anonymous, context).await?,
        Method::Token => read_token()?,
        Method::Password => {
            let known = user.or_else(|| previous.as_ref().map(|(_, saved)| saved.user.clone()));
            let user = known.map_or_else(ask_user, Ok)?;
            match link.as_ref().filter(|_| invitation.as_ref().is_some_and(|one| one.creates_account)) {
                None => with_password(&anonymous, user, secret::read("Password")?).await?,
                Some(link) => {
                    let password = secret::read_twice("Password")?;
                    let session = link.register(&anonymous, &user, &password).await?;
                    is_new_user = session.is_some();
                    match session {
                        Some(session) => token_of(session)?,
                        None => {
                            context.output.say(format!("user {user} exists; logging in to that account"));
                            with_password(&anonymous, user, password).await?
                        }
                    }
                }
            }
        }
    };
    if let Some(link) = link.as_ref().filter(|_| !is_new_user) {
        link.accept(&client(context, &target, Some(&token))?).await?;
    }
    let identity: Reply<Identity> = client(context, &target, Some(&token))?.get_as("/v1/whoami", Vec::new()).await?;
    let same_user = previous.filter(|(_, saved)| saved.user == identity.user && saved.method == method);
    let name = arguments.name.or(same_user.map(|(name, _)| name)).unwrap_or_else(|| identity.principal.clone());
    let mut saved = Saved {
        address,
        region: identity.principal.rsplit('@').next().unwrap_or_default().to_owned(),
        user: identity.user.clone(),
        method,
        ca_file: target.ca_file.map(std::path::absolute).transpose()?,
        data_dir: target.node.map(|node| std::path::absolute(node.data_dir)).transpose()?,
        project: None,
        token: Some(token),
        expires_at: identity.expires_at.clone(),
    };
    let replaced = Contexts::update(file, |all| {
        let kept = all.contexts.get(&name).filter(|old| (&old.user, &old.region) == (&saved.user, &saved.region));
        let project = context.project_flag().or_else(|| kept?.project.clone());
        saved.project = project.filter(|project| !project.is_empty());
        all.current = Some(name.clone());
        Ok(all.contexts.insert(name.clone(), saved.clone()))
    })?;
    let output = &context.output;
    output.say(format!("logged in to {} as {}; the current context is {name}", saved.address, identity.principal));
    if let Some(invitation) = &invitation {
        output.say(format!("joined project {} as {}", invitation.project, invitation.role));
    }
    if let Some(old) = replaced.filter(|old| old.address != saved.address) {
        output.say(format!("note: this replaces the context for {}; --name keeps several", old.address));
    }
    if context.wanted().token.is_some() {
        output.say("warning: CAUSEWAY_TOKEN is set, and takes precedence over this login");
    }
    if !matches!(output.format, Format::Table | Format::Wide) {
        super::contexts::show(output, &name, &saved, true)?;
    }
    Ok(Exit::Ok)
}

/// The URL to save. Fails if it would carry a password or token in clear text over a network.
fn checked_address(target: &Target) -> Result<String, CliError> {
    let url = reqwest::Url::parse(&target.url).map_err(|error| CliError::usage(format!("{}: {error}", target.url)))?;
    if url.scheme() != "https" && !is_loopback(&format!("{}:0", url.host_str().unwrap_or_default())) {
        return Err(CliError::usage(format!("refusing to log in to {} without TLS: use https://", target.url)));
    }
    let rest = target.url.split_once("://").map_or("", |(_, rest)| rest);
    Ok(format!("{}://{}", url.scheme(), rest.trim_end_matches('/')))
}

/// Checks the address and the certificate before the user types a secret.
async fn check_node(client: &Client) -> Result<(), CliError> {
    client.get("/v1/login-methods", Vec::new()).await.map(drop)
}

fn ask_user() -> Result<String, CliError> {
    if !std::io::stdin().is_terminal() {
        return Err(CliError::Usage {
            message: "no user was named".to_owned(),
            hint: Some(
                "run `causeway login USER`, `causeway login --sso` or `causeway login --token-stdin`".to_owned(),
            ),
        });
    }
    let _ = write!(std::io::stderr(), "User: ");
    let mut user = String::new();
    std::io::stdin().read_line(&mut user)?;
    Ok(user.trim().to_owned())
}

fn read_token() -> Result<String, CliError> {
    let token = secret::read("Token")?.trim().to_owned();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(CliError::usage("expected the token alone, as `causeway token create` prints it"));
    }
    Ok(token)
}

fn token_of(session: Value) -> Result<String, CliError> {
    let token = Reply::<Session>::parse(session)?.token.clone();
    Ok(token.ok_or_else(|| anyhow::anyhow!("the node's response has no token"))?)
}

async fn with_password(client: &Client, user: String, password: String) -> Result<String, CliError> {
    token_of(client.post("/v1/sessions", json!(NewSession { user, password, cookie: false })).await?)
}

async fn with_device(client: &Client, context: &Context) -> Result<String, CliError> {
    let login =
        Reply::<DeviceLogin>::parse(client.call(reqwest::Method::POST, "/v1/sso/device", Extra::default()).await?)?;
    let page = login.verification_uri_complete.as_ref().unwrap_or(&login.verification_uri);
    // The login cannot proceed without this, so --quiet does not suppress it.
    let prompt = format!("To log in, open {page} and enter or confirm the code {}", login.user_code);
    let _ = writeln!(std::io::stderr(), "{}", terminal::line(&prompt));
    let limit = Duration::from_secs(login.expires_in_s).min(context.limit().unwrap_or(Duration::MAX));
    let (began, mut interval_s) = (Instant::now(), login.interval_s);
    let poll = json!(DevicePoll { handle: login.handle.clone() });
    loop {
        let (pause, left) = (Duration::from_secs(interval_s.max(1)), limit.saturating_sub(began.elapsed()));
        tokio::time::sleep(pause.min(left)).await;
        if left < pause {
            let message = "the login was not approved in time: run `causeway login --sso` again".to_owned();
            return Err(CliError::Failed { message, exit: Exit::Unavailable });
        }
        match client.post("/v1/sso/device:poll", poll.clone()).await {
            Ok(response) if response.get("token").is_some() => return token_of(response),
            Ok(response) => interval_s = Reply::<DevicePending>::parse(response)?.interval_s,
            Err(error) if error.exit() == Exit::Unavailable => {
                context.output.say(format!("warning: {error}; will retry"));
                interval_s = interval_s.saturating_mul(2).min(60);
            }
            Err(error) => return Err(error),
        }
    }
}

/// Forgets the selected context's token and, if it is a session, revokes it.
pub async fn logout(context: &Context) -> Result<Exit, CliError> {
    let contexts = context.selector.read()?;
    let not_logged_in =
        || CliError::NotFound("no saved context is selected; `causeway context list` shows them".to_owned());
    if contexts.contexts.is_empty() {
        return Err(not_logged_in());
    }
    let selection = context.selector.select(context.wanted(), &contexts, installed::running_nodes())?;
    let (name, saved) = selection.context.ok_or_else(not_logged_in)?;
    let Some(token) = saved.token else {
        context.output.say(format!("context {name} is already logged out"));
        return Ok(Exit::Ok);
    };
    Contexts::update(context.selector.file()?, |all| {
        if let Some(saved) = all.contexts.get_mut(&name).filter(|saved| saved.token.as_ref() == Some(&token)) {
            (saved.token, saved.expires_at) = (None, None);
        }
        Ok(())
    })?;
    let revoke = async {
        let client = client(context, &selection.target, Some(&token))?;
        client.call(reqwest::Method::DELETE, "/v1/sessions/current", Extra::default()).await
    };
    let remark = match revoke.await {
        Ok(_) => "",
        Err(CliError::Problem(problem)) if problem.status == 401 => "",
        Err(CliError::Problem(problem)) if problem.status == 404 && saved.method == Method::Token => {
            "; its API token stays valid until `causeway token revoke`"
        }
        Err(error) => {
            let message = format!("forgot the token of {name}, but it was not revoked and may still be valid: {error}");
            return Err(CliError::Failed { message, exit: error.exit() });
        }
    };
    context.output.say(format!("logged out of {name}{remark}"));
    Ok(Exit::Ok)
}
