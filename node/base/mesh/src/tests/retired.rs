//! Streams of protocols that this release no longer speaks.

use super::*;
use crate::frame::{Frame, FrameKind};
use crate::lane::send_hello;
use crate::pipe::FrameReader;
use futures::io::AsyncWriteExt;

const NAME: &str = "/test/negotiation/1.0.0";
pub(super) const RETIRED: Retired =
    Retired { capabilities: &["a"], protocols: &[(NAME, StreamClass::Negotiation)], refusal: "upgrade" };

#[tokio::test]
async fn a_request_gets_the_refusal_and_no_frame_reaches_a_handler() {
    let mut first = start(1, TCP).await;
    let second = endpoints::connect(&first).await;
    let core = &first.mesh.core;

    // The previous release has no current streams. Here one would replace the retired stream of its class.
    first.mesh.request(second.me(), StreamClass::Negotiation, "who".into(), TIMEOUT).await.unwrap();
    core.link(second.me()).unwrap().cancel.cancel();

    let mut one_way = second.retired_frames();
    first.mesh.send_retired(second.me(), NAME, &["one-way".into()]).await.unwrap();
    assert_eq!(within(one_way.recv()).await.unwrap(), (first.mesh.me(), bytes::Bytes::from("one-way")));

    let peer = core.link(second.me()).unwrap().peer;
    let stream = core.control.clone().open_stream(peer, libp2p::StreamProtocol::new(NAME)).await.unwrap();
    let mut stream = send_hello(core, second.me(), StreamClass::Negotiation, stream, &[]).await.unwrap();
    let trace = node_telemetry::trace::TraceId::current();
    let request = Frame { kind: FrameKind::Request, correlation: 7, deadline_ms: 100, trace, payload: "ask".into() };
    let mut bytes = bytes::BytesMut::new();
    request.encode(&mut bytes);
    AsyncWriteExt::write_all(&mut stream, &bytes).await.unwrap();
    AsyncWriteExt::flush(&mut stream).await.unwrap();

    let mut responses = FrameReader::new(core, StreamClass::Negotiation.into(), stream);
    let Ok(response) = within(responses.next()).await else { panic!("the stream ended") };
    assert_eq!((response.kind, response.correlation, &response.payload[..]), (FrameKind::Failed, 7, &b"upgrade"[..]));
    assert!(first.frames.try_recv().is_err());
}
