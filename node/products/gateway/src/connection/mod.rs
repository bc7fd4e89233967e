//! An HTTP/1.1 client connection to a replica.
//!
//! It has no task of its own: the request's task writes once and reads the response, and passes on all chunks that have
//! arrived as one piece. hyper's client wakes two tasks and writes to the client for each chunk.

#[cfg(test)]
mod tests;

use adapter_contract::attach::RunStream;
use bytes::{Buf as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Uri, header};
use httparse::Status;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};
use tokio::io::{AsyncReadExt as _, AsyncWrite as _};

/// The most for a response's head, for its trailers, and for the line before a chunk.
const HEAD_BYTES_MAX: usize = 64 << 10;
const HEADERS_MAX: usize = 100;
/// The space for a read, and after a read that has filled it. Thousands of streams wait with the smaller.
const READ_BYTES: (usize, usize) = (2 << 10, 64 << 10);
/// A body up to this size is sent with its head in one write.
const JOINED_BYTES_MAX: usize = 64 << 10;

/// What comes next in a response's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    End,
    Bytes(u64),
    ChunkSize,
    Chunk(u64),
    ChunkEnd,
    Trailers,
    UntilClose,
}

/// Dropping it closes it, which is how an engine learns that a request was cancelled.
pub(crate) struct Connection {
    stream: RunStream,
    /// It is written while the response is read, because a server may respond first.
    unsent: VecDeque<Bytes>,
    unread: BytesMut,
    is_busy: bool,
    next: Next,
    keeps_alive: bool,
    is_closed: bool,
}

fn invalid(cause: impl std::fmt::Display) -> String {
    format!("its response is not valid HTTP: {cause}")
}

/// The items of a header that is a list.
fn items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let lines = headers.get_all(name).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// How the end of a body is found (RFC 9112, 6.3).
fn framing(method: &Method, status: StatusCode, headers: &mut HeaderMap) -> Result<Next, String> {
    if *method == Method::HEAD || matches!(status.as_u16(), 101 | 204 | 304) {
        return Ok(Next::End);
    }
    let coding = items(headers, header::TRANSFER_ENCODING).last().map(|last| last.eq_ignore_ascii_case(b"chunked"));
    if let Some(is_chunked) = coding {
        headers.remove(header::CONTENT_LENGTH);
        return Ok(if is_chunked { Next::ChunkSize } else { Next::UntilClose });
    }
    let mut lengths = items(headers, header::CONTENT_LENGTH);
    let Some(first) = lengths.next() else { return Ok(Next::UntilClose) };
    let is_plain = first.iter().all(u8::is_ascii_digit) && lengths.all(|other| other == first);
    match str::from_utf8(first).ok().filter(|_| is_plain).and_then(|digits| digits.parse::<u64>().ok()) {
        Some(0) => Ok(Next::End),
        Some(length) => Ok(Next::Bytes(length)),
        None => Err(invalid("bad Content-Length")),
    }
}

impl Connection {
    pub fn new(stream: RunStream) -> Self {
        let (unsent, unread) = (VecDeque::new(), BytesMut::new());
        Self { stream, unsent, unread, is_busy: false, next: Next::End, keeps_alive: true, is_closed: false }
    }

    /// Begins a request. `headers` has none that describes a connection's framing, other than `Content-Length`.
    pub fn send(&mut self, method: &Method, uri: &Uri, headers: &HeaderMap, body: &Bytes) {
        let is_joined = body.len() <= JOINED_BYTES_MAX;
        let mut bytes = Vec::with_capacity(256 + if is_joined { body.len() } else { 0 });
        let mut add = |parts: [&[u8]; 4]| parts.into_iter().for_each(|part| bytes.extend_from_slice(part));
        let target = uri.path_and_query().map_or("/", |target| target.as_str());
        add([method.as_str().as_bytes(), b" ", target.as_bytes(), b" HTTP/1.1\r\n"]);
        for (name, value) in headers.iter().filter(|(name, _)| **name != header::CONTENT_LENGTH) {
            add([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"]);
        }
        if !body.is_empty() || !method.is_safe() {
            add([b"content-length", b": ", body.len().to_string().as_bytes(), b"\r\n"]);
        }
        bytes.extend_from_slice(b"\r\n");
        if is_joined {
            bytes.extend_from_slice(body);
        }
        self.unsent.push_back(bytes.into());
        self.unsent.extend((!is_joined).then(|| body.clone()));
    }

    /// Sends the request, and returns the head of its final response.
    pub async fn response(&mut self, method: &Method) -> Result<Response<()>, String> {
        loop {
            let Some(mut response) = self.parse_head()? else {
                poll_fn(|context| self.poll_more(context)).await?;
                continue;
            };
            let status = response.status();
            if !status.is_informational() || status == StatusCode::SWITCHING_PROTOCOLS {
                self.next = framing(method, status, response.headers_mut())?;
                let closes = items(response.headers(), header::CONNECTION).any(|it| it.eq_ignore_ascii_case(b"close"));
                self.keeps_alive &= !closes && !status.is_informational() && self.next != Next::UntilClose;
                return Ok(response);
            }
        }
    }

    fn parse_head(&mut self) -> Result<Option<Response<()>>, String> {
        if self.unread.is_empty() {
            return Ok(None);
        }
        let mut fields = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut parsed = httparse::Response::new(&mut fields);
        let Status::Complete(length) = parsed.parse(&self.unread).map_err(invalid)? else { return Ok(None) };
        let mut headers = HeaderMap::with_capacity(parsed.headers.len());
        for field in parsed.headers.iter() {
            let name = HeaderName::from_bytes(field.name.as_bytes()).map_err(invalid)?;
            headers.append(name, HeaderValue::from_bytes(field.value).map_err(invalid)?);
        }
        let mut response = Response::new(());
        *response.status_mut() = StatusCode::from_u16(parsed.code.unwrap_or_default()).map_err(invalid)?;
        *response.headers_mut() = headers;
        self.keeps_alive &= parsed.version == Some(1);
        self.unread.advance(length);
        Ok(Some(response))
    }

    /// Writes what it can, and reads. Returns false at the end of the stream.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<Result<bool, String>> {
        while let Some(bytes) = self.unsent.front_mut() {
            match Pin::new(&mut self.stream).poll_write(context, &bytes[..]) {
                Poll::Ready(Ok(count)) if count == bytes.len() => {
                    self.unsent.pop_front();
                }
                Poll::Ready(Ok(count @ 1..)) => bytes.advance(count),
                // The read then returns an early response, or the cause.
                Poll::Ready(_) => (self.unsent, self.keeps_alive) = (VecDeque::new(), false),
                Poll::Pending => break,
            }
        }
        if self.unread.len() > HEAD_BYTES_MAX {
            return Poll::Ready(Err(invalid("its head is longer than 64 KiB")));
        }
        self.unread.reserve(if self.is_busy { READ_BYTES.1 } else { READ_BYTES.0 });
        let read = pin!(self.stream.read_buf(&mut self.unread)).poll(context);
        let count = ready!(read).map_err(|error| error.to_string())?;
        self.is_busy = count >= READ_BYTES.0;
        self.is_closed = count == 0;
        Poll::Ready(Ok(count > 0))
    }

    fn poll_more(&mut self, context: &mut Context<'_>) -> Poll<Result<(), String>> {
        let has_more = ready!(self.poll_fill(context))?;
        Poll::Ready(if has_more { Ok(()) } else { Err("it closed the connection".to_owned()) })
    }

    /// Moves up to `left` bytes to `data`, and returns how many are still left, if any.
    fn take(&mut self, left: u64, data: &mut BytesMut) -> Option<u64> {
        let count = left.min(self.unread.len() as u64);
        data.unsplit(self.unread.split_to(count as usize));
        (count < left).then_some(left - count)
    }

    /// Moves the body's bytes that have arrived to `data`.
    fn decode(&mut self, data: &mut BytesMut) -> Result<(), String> {
        while !self.unread.is_empty() {
            self.next = match self.next {
                Next::End => break,
                Next::Bytes(left) => self.take(left, data).map_or(Next::End, Next::Bytes),
                Next::Chunk(left) => self.take(left, data).map_or(Next::ChunkEnd, Next::Chunk),
                Next::UntilClose => self.take(u64::MAX, data).map_or(Next::End, |_| Next::UntilClose),
                // httparse reads a line without digits as the last chunk.
                Next::ChunkSize if !self.unread[0].is_ascii_hexdigit() => return Err(invalid("invalid chunk size")),
                Next::ChunkSize => {
                    let Status::Complete((length, size)) = httparse::parse_chunk_size(&self.unread).map_err(invalid)?
                    else {
                        break;
                    };
                    self.unread.advance(length);
                    if size == 0 { Next::Trailers } else { Next::Chunk(size) }
                }
                Next::ChunkEnd if self.unread.len() < 2 => break,
                Next::ChunkEnd if !self.unread.starts_with(b"\r\n") => return Err(invalid("a chunk is too long")),
                Next::ChunkEnd => {
                    self.unread.advance(2);
                    Next::ChunkSize
                }
                Next::Trailers => {
                    let Some(end) = memchr::memchr(b'\n', &self.unread) else { break };
                    if self.unread.split_to(end + 1).trim_ascii().is_empty() { Next::End } else { Next::Trailers }
                }
            };
        }
        Ok(())
    }

    /// All bytes of the body that have arrived. They are empty only if it has ended.
    pub fn poll_data(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, String>> {
        let mut data = BytesMut::new();
        loop {
            self.decode(&mut data)?;
            if !data.is_empty() || self.is_ended() {
                return Poll::Ready(Ok(data.freeze()));
            } else if self.next != Next::UntilClose {
                ready!(self.poll_more(context))?;
            } else if !ready!(self.poll_fill(context))? {
                self.next = Next::End;
            }
        }
    }

    /// Whether the whole body has been returned.
    pub fn is_ended(&self) -> bool {
        self.next == Next::End
    }

    /// Whether the replica has closed it, as opposed to a failure on the way.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Whether the replica will take another request on it.
    pub fn keeps_alive(&self) -> bool {
        self.keeps_alive
    }

    /// Whether it can take a request: the last one is complete, and the replica has neither closed it nor sent more.
    pub fn is_ready(&mut self) -> bool {
        let is_idle = self.keeps_alive && self.is_ended() && self.unsent.is_empty() && self.unread.is_empty();
        is_idle && self.poll_fill(&mut Context::from_waker(Waker::noop())).is_pending()
    }

    /// The stream after a switch of protocols.
    pub fn upgrade(self) -> RunStream {
        let (reader, writer) = tokio::io::split(self.stream);
        let reader = tokio::io::AsyncReadExt::chain(std::io::Cursor::new(self.unread), reader);
        Box::new(tokio::io::join(reader, writer))
    }
}
