//! The host names of open apps, and who may use each. They are kept in memory, so a restart of the node closes them.

use super::Site;
use adapter_contract::sync::lock;
use cpi::ids::TaskId;
use futures::future::BoxFuture;
use node_telemetry::spawn::spawn_task;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use subtle::ConstantTimeEq as _;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The beginning of an app's host name.
pub(crate) const HOST_PREFIX: &str = "causeway-app-";
/// The path at which a browser exchanges the code in the query for the cookie.
pub(crate) const SIGN_IN_PATH: &str = "/.causeway/sign-in";

const CODE_LIFETIME: Duration = Duration::from_secs(300);
/// A user's oldest link is closed to make room for a further one.
const LINKS_PER_USER: usize = 16;
/// Further requests of one link wait.
const STREAMS_PER_LINK: usize = 64;

/// 128 random bits in hexadecimal.
pub(crate) fn secret() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// An app in a run, and the user who has opened it.
pub(crate) struct Destination {
    pub task: TaskId,
    pub rank: u32,
    pub port: u16,
    pub first_page: String,
    pub user: String,
}

/// One app in one browser.
pub(crate) struct Link {
    pub destination: Destination,
    /// As browsers send it in `Origin`.
    pub origin: String,
    pub streams: Arc<Semaphore>,
    pub closed: CancellationToken,
    cookie: String,
    is_secure: bool,
    /// Until it has been used.
    code: Mutex<Option<String>>,
    created: Instant,
}

impl Link {
    /// With the prefix `__Host-`, browsers let no other subdomain set it.
    pub fn cookie_name(&self) -> &'static str {
        if self.is_secure { "__Host-causeway_app" } else { "causeway_app" }
    }

    /// Uses up the code, and returns the value of `Set-Cookie`.
    pub fn sign_in(&self, code: &str) -> Option<String> {
        let is_current = self.created.elapsed() < CODE_LIFETIME;
        lock(&self.code).take_if(|expected| is_current && bool::from(expected.as_bytes().ct_eq(code.as_bytes())))?;

        let secure = if self.is_secure { "; Secure" } else { "" };
        Some(format!("{}={}; Path=/; HttpOnly; SameSite=Lax{secure}", self.cookie_name(), self.cookie))
    }

    pub fn accepts(&self, cookie: &[u8]) -> bool {
        self.cookie.as_bytes().ct_eq(cookie).into()
    }
}

/// By the first label of the host name.
#[derive(Clone, Default)]
pub(crate) struct Links(Arc<Mutex<BTreeMap<String, Arc<Link>>>>);

impl Links {
    /// Returns the URL at which a browser signs in.
    pub fn add(&self, site: &Site, destination: Destination, revoked: BoxFuture<'static, ()>) -> String {
        let label = format!("{HOST_PREFIX}{}", secret());
        let scheme = if site.is_secure { "https" } else { "http" };
        let origin = format!("{scheme}://{label}.{}", site.domain_and_port);
        let code = secret();
        let url = format!("{origin}{SIGN_IN_PATH}?{code}");

        self.make_room(&destination.user);
        let closed = CancellationToken::new();
        let link = Link {
            destination,
            origin,
            streams: Arc::new(Semaphore::new(STREAMS_PER_LINK)),
            closed: closed.clone(),
            cookie: secret(),
            is_secure: site.is_secure,
            code: Mutex::new(Some(code)),
            created: Instant::now(),
        };
        lock(&self.0).insert(label.clone(), Arc::new(link));

        let links = self.clone();
        spawn_task(async move {
            closed.run_until_cancelled(revoked).await;
            closed.cancel();
            lock(&links.0).remove(&label);
        });
        url
    }

    pub fn find(&self, label: &str) -> Option<Arc<Link>> {
        lock(&self.0).get(label).filter(|link| !link.closed.is_cancelled()).cloned()
    }

    fn make_room(&self, user: &str) {
        let links = lock(&self.0);
        let is_own = |link: &&Arc<Link>| link.destination.user == user && !link.closed.is_cancelled();
        let own: Vec<&Arc<Link>> = links.values().filter(is_own).collect();

        if own.len() >= LINKS_PER_USER
            && let Some(oldest) = own.iter().min_by_key(|link| link.created)
        {
            oldest.closed.cancel();
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use futures::FutureExt as _;

    /// Returns the label, the link and its code.
    pub fn open(links: &Links, user: &str, revoked: BoxFuture<'static, ()>) -> (String, Arc<Link>, String) {
        let site = Site { is_secure: false, domain_and_port: "localhost:7480".to_owned() };
        let task = "01ARZ3NDEKTSV4RRFFQ69G5FAV".parse().unwrap();
        let destination = Destination { task, rank: 0, port: 8888, first_page: "/lab".into(), user: user.into() };
        let url = links.add(&site, destination, revoked);

        let label = url["http://".len()..].split('.').next().unwrap().to_owned();
        let link = links.find(&label).unwrap();
        (label, link, url.split_once('?').unwrap().1.to_owned())
    }

    pub fn never() -> BoxFuture<'static, ()> {
        std::future::pending().boxed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_code_works_once_and_only_for_a_short_time() {
        let links = Links::default();
        let (_, link, code) = open(&links, "ada", never());
        let (_, late_link, late_code) = open(&links, "ada", never());

        assert_eq!(link.sign_in(&late_code), None);
        assert!(link.sign_in(&code).is_some());
        assert_eq!(link.sign_in(&code), None);

        tokio::time::sleep(CODE_LIFETIME).await;
        assert_eq!(late_link.sign_in(&late_code), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_link_closes_with_its_token() {
        let links = Links::default();
        let (label, link, _) = open(&links, "ada", tokio::time::sleep(Duration::from_secs(60)).boxed());

        link.closed.cancelled().await;
        assert!(links.find(&label).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_user_displaces_only_their_own_oldest_link() {
        let links = Links::default();
        let (other, ..) = open(&links, "grace", never());
        let mut own = Vec::new();
        for _ in 0..=LINKS_PER_USER {
            tokio::time::sleep(Duration::from_secs(1)).await;
            own.push(open(&links, "ada", never()).0);
        }

        assert!(links.find(&other).is_some());
        assert!(links.find(&own[0]).is_none());
        assert!(own[1..].iter().all(|label| links.find(label).is_some()));
    }
}
