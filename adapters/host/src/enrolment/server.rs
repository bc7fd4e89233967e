//! The node's side of an enrolment.

use super::{Request, Response, read_line, write_line};
use crate::authority::Authority;
use std::io;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::server::TlsStream;

/// A machine's request to enrol. Nothing in it has been checked.
pub struct Enrolment {
    /// The secret of its token.
    pub secret: [u8; 32],
    /// The name that it asks for.
    pub name: String,
    /// The key for [`Authority::certify_worker`].
    pub public_key: Vec<u8>,
    /// Takes the worker's pool and certificate (PEM), or the reason for a refusal.
    pub reply: oneshot::Sender<Result<(String, String), String>>,
}

/// Passes the request on `stream` to `handler`, and sends its reply.
pub(crate) async fn serve(
    mut stream: TlsStream<TcpStream>,
    authority: &Authority,
    handler: Option<&mpsc::Sender<Enrolment>>,
) -> io::Result<()> {
    let Request { secret, name, public_key } = read_line(&mut stream).await?;
    let (reply, replied) = oneshot::channel();
    let enrolment = Enrolment { secret, name, public_key, reply };
    match handler {
        Some(handler) => drop(handler.send(enrolment).await),
        None => drop(enrolment),
    }
    match replied.await.unwrap_or_else(|_| Err("the node is not ready for workers; try again".to_owned())) {
        Ok((pool, cert_pem)) => {
            let ca_pem = authority.cert_pem().to_owned();
            write_line(&mut stream, &Response::Accepted { pool, ca_pem, cert_pem }).await
        }
        Err(why) => {
            write_line(&mut stream, &Response::Refused(why.clone())).await?;
            Err(io::Error::other(why))
        }
    }
}
