//! Web apps of a run, JupyterLab and TensorBoard, for users who have only a browser.
//!
//! A run controls the pages of its apps, so they must not get the portal's origin, nor one another's. Each app that a
//! user opens gets a random host name of its own below `apps.domain`, which the node's HTTP listener proxies into the run.

mod launch;
pub(crate) mod links;

pub(crate) use launch::{App, launch};
pub(crate) use links::Destination;

use crate::Streams;
use futures::future::BoxFuture;
use hyper::http::uri::Authority;
use links::Links;
use node_api::problem::{ApiError, Code};
use std::net::IpAddr;

/// The open apps of this node's users.
#[derive(Clone)]
pub struct Apps {
    pub(crate) streams: Streams,
    domain: String,
    pub(crate) links: Links,
}

/// Where browsers reach the apps: an origin without its first label.
pub(crate) struct Site {
    is_secure: bool,
    domain_and_port: String,
}

impl Apps {
    /// With an empty `domain`, apps are served below `localhost`, which browsers resolve themselves.
    pub fn new(streams: Streams, domain: String) -> Self {
        Self { streams, domain, links: Links::default() }
    }

    /// The site for a user who reaches the portal at `portal`.
    pub(crate) fn site(&self, portal: &Authority, is_secure: bool) -> Result<Site, ApiError> {
        let domain = match self.domain.as_str() {
            "" if is_loopback(portal.host()) && !is_secure => "localhost",
            "" => {
                let error =
                    ApiError::new(Code::Refused, "this node has no domain under which to serve the apps of runs");
                return Err(error.hint(
                    "Ask its operator to set `apps.domain`, or use `causeway workspace open` or `causeway port-forward`.",
                ));
            }
            domain => domain,
        };

        let port = portal.port().map(|port| format!(":{port}")).unwrap_or_default();
        Ok(Site { is_secure, domain_and_port: format!("{domain}{port}") })
    }

    /// Returns a URL that signs one browser in to the app. The app stays reachable until `revoked` completes.
    pub(crate) fn open(&self, site: &Site, destination: Destination, revoked: BoxFuture<'static, ()>) -> String {
        self.links.add(site, destination, revoked)
    }
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}
