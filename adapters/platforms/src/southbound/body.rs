//! Reads a response body up to a size limit, regardless of its declared length.

use futures::StreamExt as _;

/// Why a body could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyProblem {
    /// The body exceeds the limit; the rest was not read.
    #[error("the response has more than {bytes_max} bytes")]
    TooLong { bytes_max: usize },
    /// The transfer failed partway.
    #[error("the response was interrupted")]
    BrokeOff(#[source] reqwest::Error),
}

/// Reads the whole body, or fails if it exceeds `bytes_max`.
pub(crate) async fn read_bounded(response: reqwest::Response, bytes_max: usize) -> Result<Vec<u8>, BodyProblem> {
    let too_long = || BodyProblem::TooLong { bytes_max };
    let declared = response.content_length().unwrap_or(0);
    if declared > bytes_max as u64 {
        return Err(too_long());
    }
    let mut body = Vec::with_capacity(usize::try_from(declared).unwrap_or(0));
    let mut pieces = response.bytes_stream();
    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(BodyProblem::BrokeOff)?;
        if body.len() + piece.len() > bytes_max {
            return Err(too_long());
        }
        body.extend_from_slice(&piece);
    }
    Ok(body)
}
