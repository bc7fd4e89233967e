//! Tests of streams when their connection is replaced.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_stream_stays_behind_on_a_connection_that_was_replaced() {
    for listen in [TCP, QUIC] {
        let (one, mut old, new) = (start(1, listen).await, start(2, listen).await, start(2, listen).await);
        // The old node has no address to dial, so it cannot reconnect.
        old.mesh.set_roster(vec![RosterEntry { addresses: Vec::new(), ..entry(1, &one) }, entry(2, &old)]);
        one.mesh.set_roster(vec![entry(1, &one), entry(2, &old)]);
        ask(&one, 2, StreamClass::Logs, b"who").await.expect("the stream is open");

        let hanging = one.mesh.request(MemberId(2), StreamClass::Logs, Bytes::from_static(b"hang"), TIMEOUT);
        let replacing = async {
            within(old.frames.recv()).await.expect("the request has arrived");
            new.mesh.set_roster(vec![entry(1, &one), entry(2, &new)]);
        };
        let (response, ()) = tokio::join!(hanging, replacing);
        assert!(matches!(response, Err(MeshError::Disconnected { .. })), "{listen}: {response:?}");
        ask(&one, 2, StreamClass::Logs, b"who").await.expect("the new connection works");
    }
}
