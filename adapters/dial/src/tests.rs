//! Tests of the dialler and the proxy, on loopback.

use crate::{Dialler, Proxy, ProxyError};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinHandle;

/// Only a hang reaches this timeout.
const WITHIN: Duration = Duration::from_secs(180);

#[test]
fn proxy_urls_are_parsed_and_errors_do_not_quote_them() {
    for (url, address) in [("http://p:3128/\r\n", "p:3128"), ("http://u:p@[::1]:8", "[::1]:8"), ("http://p", "p:1080")]
    {
        assert_eq!(Proxy::parse("PROXY", url).unwrap().address(), address);
    }
    for url in ["u:secret@p:1", "socks5://u:secret@p:1", "http://u:secret@", "http://u:secret", "http://p:99999"] {
        assert!(!Proxy::parse("PROXY", url).err().unwrap().to_string().contains("secret"), "{url}");
    }
    for url in ["http://p[fd00::2]:44", "http://p[a]:44", "http://[::1]x:44"] {
        assert!(Proxy::parse("PROXY", url).is_err(), "{url}");
    }
}

#[test]
fn credentials_are_percent_decoded() {
    let request = Proxy::parse("PROXY", "http://u:p%40w@p:1").unwrap().request("[::1]:443");
    assert_eq!(request, "CONNECT [::1]:443 HTTP/1.1\r\nHost: [::1]:443\r\nProxy-Authorization: Basic dTpwQHc=\r\n\r\n");
}

fn dialler(variables: &[(&str, &str)]) -> Dialler {
    Dialler::from_variables(&|name| variables.iter().find(|(one, _)| *one == name).map(|(_, text)| (*text).to_owned()))
}

#[test]
fn the_first_variable_that_is_set_names_the_proxy() {
    let chosen = |own, lower, upper| {
        let dialler = dialler(&[("CAUSEWAY_PROXY", own), ("https_proxy", lower), ("HTTPS_PROXY", upper)]);
        dialler.proxy().map(|proxy| proxy.address().to_owned())
    };

    assert_eq!(chosen("http://a:1", "http://b:2", "http://c:3").unwrap(), "a:1");
    assert_eq!(chosen(" ", "http://b:2", "http://c:3").unwrap(), "b:2");
    assert_eq!(chosen("", "", "http://c:3").unwrap(), "c:3");
    assert_eq!(chosen("", "", ""), None);
    assert_eq!(chosen("socks5://a:1", "http://b:2", ""), None, "an unusable value is not skipped");
}

#[test]
fn the_scheme_may_be_left_out() {
    assert_eq!(dialler(&[("HTTPS_PROXY", " u:p@proxy:3128")]).proxy().unwrap().url(), "http://u:p@proxy:3128");
}

#[test]
fn loopback_and_the_hosts_in_no_proxy_get_no_proxy() {
    let exceptions = ("NO_PROXY", "inside.example, 10.0.0.0/8,2001:db8::1");
    let dialler = dialler(&[("CAUSEWAY_PROXY", "p:1"), exceptions, ("no_proxy", "*")]);

    for target in ["localhost:1", "127.0.0.2:1", "[::1]:1", "a.inside.example:443", "10.1.2.3:1", "[2001:db8::1]:1"] {
        assert!(dialler.proxy_for(target).is_none(), "{target}");
    }
    for target in ["notinside.example:443", "192.0.2.1:443", "[2001:db8::2]:443"] {
        assert!(dialler.proxy_for(target).is_some(), "{target}");
    }
}

#[test]
fn a_star_in_no_proxy_covers_ip_addresses_too() {
    let dialler = dialler(&[("HTTPS_PROXY", "p:1"), ("no_proxy", "*")]);
    for target in ["node.example:443", "192.0.2.1:443", "[2001:db8::1]:443"] {
        assert!(dialler.proxy_for(target).is_none(), "{target}");
    }
}

/// A proxy on loopback that serves one connection.
struct MockProxy {
    url: String,
    /// Returns the request's header.
    request: JoinHandle<String>,
}

impl MockProxy {
    async fn start(response: impl Into<Vec<u8>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://user:secret@{}", listener.local_addr().unwrap());
        let response = response.into();

        let request = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut header = Vec::new();
            while !header.ends_with(b"\r\n\r\n") {
                header.push(stream.read_u8().await.unwrap());
            }
            // The client may stop reading a response that is too long.
            let _ = stream.write_all(&response).await;
            String::from_utf8(header).unwrap()
        });
        Self { url, request }
    }
}

/// A port on loopback that refuses connections until its socket listens. The target uses 0.0.0.0, which leads to
/// loopback but is not exempt from the proxy.
fn closed_target() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let target = format!("0.0.0.0:{}", socket.local_addr().unwrap().port());
    (socket, target)
}

#[tokio::test]
async fn the_tunnel_is_used_if_the_direct_path_fails_and_keeps_the_targets_first_bytes() {
    let proxy = MockProxy::start("HTTP/1.1 200 Connection established\r\nVia: mock\r\n\r\nhello").await;
    let (_socket, target) = closed_target();

    let mut connection = dialler(&[("HTTPS_PROXY", &proxy.url)]).connect(&target, WITHIN).await.unwrap();

    let mut received = String::new();
    connection.stream.read_to_string(&mut received).await.unwrap();
    assert_eq!((connection.is_proxied, received.as_str()), (true, "hello"));
    let request = proxy.request.await.unwrap();
    assert!(request.starts_with(&format!("CONNECT {target} HTTP/1.1\r\n")), "{request}");
    assert!(request.contains("Proxy-Authorization: Basic dXNlcjpzZWNyZXQ=\r\n"), "{request}");
}

#[tokio::test]
async fn the_direct_path_works_despite_a_refusing_or_unusable_proxy() {
    let proxy = MockProxy::start("HTTP/1.1 403 Forbidden\r\n\r\n").await;
    let (socket, target) = closed_target();
    let _listener = socket.listen(8).unwrap();

    for url in [proxy.url.as_str(), "socks5://p:1"] {
        let connection = dialler(&[("HTTPS_PROXY", url)]).connect(&target, WITHIN).await.unwrap();
        assert!(!connection.is_proxied, "{url}");
    }
}

#[tokio::test]
async fn a_failure_names_both_causes_and_no_password() {
    let endless = format!("HTTP/1.1 200 OK\r\n{}", "Via: mock\r\n".repeat(2_000));
    for (response, expected) in [
        ("HTTP/1.1 407 Proxy Authentication Required\r\n\r\n", "HTTP 407: check the user and password in HTTPS_PROXY"),
        ("HTTP/1.1 403 Forbidden\r\n\r\n", "HTTP 403: it must allow CONNECT to 0.0.0.0:"),
        ("HTTP/1.0 503 Service Unavailable\n\n", "HTTP 503: it did not connect to 0.0.0.0:"),
        ("SSH-2.0-OpenSSH\r\n\r\n", "is not HTTP"),
        (&endless, "is not HTTP"),
        ("", "check HTTPS_PROXY"),
    ] {
        let proxy = MockProxy::start(response).await;
        let (_socket, target) = closed_target();

        let error = dialler(&[("HTTPS_PROXY", &proxy.url)]).connect(&target, WITHIN).await.unwrap_err();

        let message = error.to_string();
        assert!(message.starts_with("connection refused") && message.contains(expected), "{message}");
        assert!(!format!("{message} {error:?}").contains("secret"), "{error:?}");
    }
}

#[tokio::test]
async fn an_unusable_value_is_reported_if_the_direct_path_fails() {
    let (_socket, target) = closed_target();

    let error = dialler(&[("https_proxy", "socks5://user:secret@p:1")]).connect(&target, WITHIN).await.unwrap_err();

    assert!(error.to_string().ends_with("; https_proxy: expected http://[USER:PASSWORD@]HOST:PORT"), "{error}");
}

#[tokio::test]
async fn a_silent_proxy_times_out() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dialler = dialler(&[("CAUSEWAY_PROXY", &silent.local_addr().unwrap().to_string())]);
    let (_socket, target) = closed_target();

    let error = dialler.connect(&target, Duration::from_millis(100)).await.unwrap_err();

    let Some(ProxyError::Unreachable { cause, .. }) = &error.proxy else { panic!("{error}") };
    assert_eq!(cause.kind(), std::io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn a_target_cannot_add_lines_to_the_request() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = Proxy::parse("PROXY", &format!("http://{}", listener.local_addr().unwrap())).unwrap();

    let error = proxy.connect("node:443 HTTP/1.1\r\nExtra: line").await.unwrap_err();

    assert!(error.to_string().contains("the target is not HOST:PORT"), "{error}");
}
