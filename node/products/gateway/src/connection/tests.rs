//! Tests of the HTTP client that runs inside a request's task.

use super::*;
use tokio::io::AsyncWriteExt as _;

/// The status and body of `response`, which arrives in pieces of `size`, and whether the connection can be reused.
async fn read(method: Method, response: &[u8], size: usize, closes: bool) -> Result<(u16, String, bool), String> {
    let ((near, mut far), response) = (tokio::io::duplex(size), response.to_vec());
    let server = tokio::spawn(async move {
        let _ = far.write_all(&response).await;
        (!closes).then_some(far)
    });
    let (mut connection, mut body) = (Connection::new(Box::new(near)), Vec::new());
    let status = connection.response(&method).await?.status().as_u16();
    while !connection.is_ended() {
        body.extend_from_slice(&poll_fn(|context| connection.poll_data(context)).await?);
    }
    let _open = server.await.unwrap();
    Ok((status, String::from_utf8(body).unwrap(), connection.is_ready()))
}

#[tokio::test]
async fn every_framing_is_read_wherever_the_response_is_cut() {
    let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\nContent-Length: 1\r\n\r\n\
        2;x=y\r\nhe\r\n3\r\nllo\r\n0\r\nTrailer: 1\r\n\r\n";
    let continued = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 404 -\r\nContent-Length: 5\r\n\r\nhello";
    for (method, response, closes, (status, body, is_ready)) in [
        (Method::GET, chunked, false, (200, "hello", true)),
        (Method::POST, continued, false, (404, "hello", true)),
        (Method::GET, continued, true, (404, "hello", false)),
        (Method::HEAD, "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", false, (200, "", true)),
        (Method::GET, "HTTP/1.1 204 -\r\nConnection: x, Close\r\n\r\n", false, (204, "", false)),
        (Method::GET, "HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n", false, (200, "", false)),
        (Method::GET, "HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nab", false, (200, "a", false)),
        (Method::GET, "HTTP/1.1 200 OK\r\n\r\nhello", true, (200, "hello", false)),
    ] {
        for size in 1..=response.len() {
            let result = read(method.clone(), response.as_bytes(), size, closes).await;
            assert_eq!(result, Ok((status, body.to_owned(), is_ready)), "{response:?} in pieces of {size}");
        }
    }
}

#[tokio::test]
async fn a_damaged_or_endless_response_fails_with_its_cause() {
    let endless = format!("HTTP/1.1 200 OK\r\nX: {}", "x".repeat(1 << 20));
    for (response, cause) in [
        ("SSH-2.0\r\n", "not valid HTTP"),
        (endless.as_str(), "64 KiB"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", "Content-Length"),
        ("HTTP/1.1 200 OK\r\nContent-Length: +1\r\n\r\n", "Content-Length"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhello", "closed"),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n", "closed"),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nabc\r\n", "too long"),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nz\r\n", "chunk size"),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n\r\n\r\n", "chunk size"),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n;a\r\n\r\n", "chunk size"),
    ] {
        let error = read(Method::GET, response.as_bytes(), 4096, true).await.unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn a_response_may_overtake_its_request_and_a_stated_length_is_replaced() {
    let (near, mut far) = tokio::io::duplex(256);
    let (mut connection, mut headers) = (Connection::new(Box::new(near)), HeaderMap::new());
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("1"));
    connection.send(&Method::PUT, &Uri::from_static("/a?b"), &headers, &Bytes::from(vec![b'x'; 1 << 20]));
    far.write_all(b"HTTP/1.1 413 -\r\nContent-Length: 0\r\n\r\n").await.unwrap();
    assert_eq!(connection.response(&Method::PUT).await.unwrap().status(), StatusCode::PAYLOAD_TOO_LARGE);
    assert!(!connection.is_ready());
    let mut sent = [0; 256];
    far.read_exact(&mut sent).await.unwrap();
    assert!(sent.starts_with(b"PUT /a?b HTTP/1.1\r\ncontent-length: 1048576\r\n\r\nxxx"));
}
