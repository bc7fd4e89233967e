//! The client against two servers that change roles.

use super::*;
use crate::find::Target;
use serde_json::json;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

#[derive(Clone, Copy, PartialEq)]
enum Behaviour {
    Active,
    Standby,
    /// Reads each request and closes the connection.
    Crashing,
    /// Reads each request and never responds.
    Frozen,
}

struct Server {
    url: String,
    behaviour: Mutex<Behaviour>,
    /// The methods of the API requests that may have had an effect.
    received: Mutex<Vec<String>>,
}

impl Server {
    async fn respond(self: Arc<Self>, stream: TcpStream, urls: String) -> std::io::Result<()> {
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await? > 0 {}
        let (behaviour, is_api) = (*lock(&self.behaviour), head.contains(" /v1/"));
        if is_api && behaviour != Behaviour::Standby {
            lock(&self.received).extend(head.split(' ').next().map(str::to_owned));
        }
        let is_endless = head.contains(" /v1/endless");
        let status = match behaviour {
            Behaviour::Active => "200 OK".to_owned(),
            Behaviour::Standby => format!("{} -\r\n{STANDBY_HEADER}: true", if is_api { 503 } else { 200 }),
            Behaviour::Crashing => return Ok(()),
            Behaviour::Frozen => std::future::pending().await,
        };
        let body = json!(self.url);
        let response = format!("HTTP/1.1 {status}\r\n{ADDRESSES_HEADER}: {urls}\r\nconnection: close\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).await?;
        if is_endless { std::future::pending().await } else { Ok(()) }
    }

    fn set(&self, behaviour: Behaviour) {
        *lock(&self.behaviour) = behaviour;
    }
}

/// An active server and its standby.
async fn pair() -> [Arc<Server>; 2] {
    adapter_dial::tls::install_provider();
    let listeners = [TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap()];
    let url = |listener: &TcpListener| format!("http://{}", listener.local_addr().unwrap());
    let urls = format!("{}, {}, http://unencrypted.invalid", url(&listeners[0]), url(&listeners[1]));
    let servers = listeners.map(|listener| {
        let behaviour = Mutex::new(Behaviour::Active);
        let server = Arc::new(Server { url: url(&listener), behaviour, received: Mutex::default() });
        let (serving, urls) = (Arc::clone(&server), urls.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&serving).respond(stream, urls.clone()));
            }
        });
        server
    });
    servers[1].set(Behaviour::Standby);
    servers
}

fn client(server: &Server, file: Option<PathBuf>) -> Client {
    let target = Target { url: server.url.clone(), key: None, ca_file: None, node: None };
    Client { nodes: Arc::new(Nodes::in_file(file)), ..Client::new(target, Duration::from_secs(60)).unwrap() }
}

async fn write(client: &Client) -> Result<serde_json::Value, CliError> {
    client.call(Method::POST, "/v1/things", crate::client::Extra::default()).await
}

#[tokio::test]
async fn a_write_to_the_standby_goes_to_the_active_node() {
    let [active, standby] = pair().await;
    let client = client(&standby, None);
    assert_eq!(write(&client).await.unwrap(), json!(active.url));
    assert_eq!(*lock(&client.nodes.urls), [active.url.clone(), standby.url.clone()], "the token needs TLS elsewhere");
    assert_eq!(client.readiness().await.unwrap(), json!(standby.url));
}

#[tokio::test]
async fn a_later_command_finds_the_successor_of_a_frozen_node() {
    let ([first, second], folder) = (pair().await, tempfile::tempdir().unwrap());
    let file = Some(folder.path().join("addresses/first"));
    write(&client(&first, file.clone())).await.unwrap();
    first.set(Behaviour::Frozen);
    second.set(Behaviour::Active);
    assert_eq!(write(&client(&first, file)).await.unwrap(), json!(second.url));
    assert_eq!(*lock(&first.received), ["POST"]);
}

#[tokio::test]
async fn a_write_that_may_have_had_an_effect_is_not_repeated_but_a_read_is() {
    let [first, second] = pair().await;
    let (reader, writer) = (client(&first, None), client(&first, None));
    for client in [&reader, &writer, &reader, &writer] {
        client.get("/v1/things", Vec::new()).await.unwrap();
    }
    first.set(Behaviour::Crashing);
    second.set(Behaviour::Active);
    assert!(matches!(write(&writer).await, Err(CliError::Connect { .. })));
    assert_eq!(reader.get("/v1/things", Vec::new()).await.unwrap(), json!(second.url));
    assert_eq!(*lock(&second.received), ["GET"]);
}

#[tokio::test]
async fn a_stream_from_a_frozen_node_fails_once_the_standby_is_active() {
    let [first, second] = pair().await;
    let (_, body) = client(&first, None).bytes("/v1/endless", Vec::new()).await.unwrap();
    first.set(Behaviour::Frozen);
    second.set(Behaviour::Active);
    let mut pieces: Vec<_> = body.collect().await;
    assert!(pieces.pop().unwrap().unwrap_err().to_string().contains("has taken over"));
}
