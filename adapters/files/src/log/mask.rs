//! Replaces the values of secrets in a stream, also when a value is split across writes.

/// What a value is replaced with.
const MASK: &[u8] = b"***";
/// Shorter values are not masked: they occur in ordinary output, which masking would ruin.
const VALUE_BYTES_MIN: usize = 4;
/// Lines of a value of several lines are also masked on their own, from this length.
const LINE_BYTES_MIN: usize = 12;

/// The masking state of one stream.
#[derive(Clone)]
pub(super) struct Masker {
    values: Vec<Vec<u8>>,
    /// Whether a value starts with this byte.
    starts: [bool; 256],
    /// The end of the input so far, if it may be the start of a value.
    held: Vec<u8>,
    /// How many bytes of `held` belong to a value that is already masked.
    covered: usize,
}

impl Masker {
    pub fn new<S: AsRef<[u8]>>(secrets: impl IntoIterator<Item = S>) -> Self {
        let mut values = Vec::new();
        for secret in secrets {
            // A shell drops the white space around a value, and a logger may prefix each line.
            let value = secret.as_ref().trim_ascii();
            let lines = value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
            values.extend(lines.filter(|line| line.len() >= LINE_BYTES_MIN).map(<[u8]>::to_vec));
            values.extend((value.len() >= VALUE_BYTES_MIN).then(|| value.to_vec()));
        }
        values.sort();
        values.dedup();
        let mut starts = [false; 256];
        values.iter().for_each(|value| starts[usize::from(value[0])] = true);
        Self { values, starts, held: Vec::new(), covered: 0 }
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns the masked output. Unless `is_last`, an end that may be the start of a value waits for the next call.
    pub fn mask(&mut self, bytes: &[u8], is_last: bool) -> Vec<u8> {
        let mut input = std::mem::take(&mut self.held);
        input.extend_from_slice(bytes);
        let mut output = Vec::with_capacity(input.len());
        // Everything before `done` has been copied or masked.
        let mut done = std::mem::take(&mut self.covered);
        let mut end = input.len();
        for at in (0..input.len()).filter(|at| self.starts[usize::from(input[*at])]) {
            let rest = &input[at..];
            if !is_last && self.values.iter().any(|value| value.len() > rest.len() && value.starts_with(rest)) {
                end = at;
                break;
            }
            if let Some(length) = self.values.iter().filter(|value| rest.starts_with(value)).map(Vec::len).max() {
                if at >= done {
                    output.extend_from_slice(&input[done..at]);
                    output.extend_from_slice(MASK);
                }
                done = done.max(at + length);
            }
        }
        output.extend_from_slice(&input[done.min(end)..end]);
        (self.held, self.covered) = (input[end..].to_vec(), done.saturating_sub(end));
        output
    }
}
