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
    /// Sorted. A task can have thousands, and must not keep its supervisor busy comparing each with its output.
    values: Vec<Vec<u8>>,
    /// For each value, the ascending lengths of the values that it starts with, including itself.
    prefixes: Vec<Vec<usize>>,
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
            // A JSON key file holds a key of several lines, which a program may print after parsing it.
            let text = String::from_utf8_lossy(value);
            let inner = text.lines().flat_map(|line| line.split("\\n")).map(str::trim);
            values.extend(inner.filter(|line| line.len() >= LINE_BYTES_MIN).map(Vec::from));
            if value.len() >= VALUE_BYTES_MIN {
                values.extend(super::escapes::forms(secret.as_ref()));
            }
        }
        values.sort();
        values.dedup();
        let mut starts = [false; 256];
        values.iter().for_each(|value| starts[usize::from(value[0])] = true);
        let mut chain: Vec<&[u8]> = Vec::new();
        let mut prefixes = Vec::new();
        for value in &values {
            chain.retain(|shorter| value.starts_with(shorter));
            chain.push(value);
            prefixes.push(chain.iter().map(|prefix| prefix.len()).collect());
        }
        Self { values, prefixes, starts, held: Vec::new(), covered: 0 }
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The length of the longest value that is a prefix of `text`. Every such value is also a prefix of `values[next -
    /// 1]`, the last value that is not greater than `text`, so only its prefixes are searched.
    fn longest_at(&self, text: &[u8], next: usize) -> Option<usize> {
        let index = next.checked_sub(1)?;
        let (value, lengths) = (&self.values[index], &self.prefixes[index]);
        lengths[..lengths.partition_point(|length| text.starts_with(&value[..*length]))].last().copied()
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
            let next = self.values.partition_point(|value| value.as_slice() <= rest);
            if !is_last && self.values.get(next).is_some_and(|value| value.starts_with(rest)) {
                end = at;
                break;
            }
            if let Some(length) = self.longest_at(rest, next) {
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

#[cfg(test)]
mod tests {
    use super::Masker;

    /// The texts are what Python and bash print.
    #[test]
    fn escaped_forms_are_masked_wherever_a_write_ends() {
        let mut masker = Masker::new([r#"p'a"s\s $wö/r&d"#, r#"{"key": "BEGIN\nnotarealkey0123456789\n"}"#]);
        for (printed, expected) in [
            (r#""p'a\"s\\s $w\u00f6/r&d""#, r#""***""#),
            (r#""p'a\"s\\s $wö/r&d""#, r#""***""#),
            (r#""\"p'a\\\"s\\\\s $w\\u00f6/r&d\"""#, r#""\"***\"""#),
            (r#"'p\'a"s\\s $wö/r&d'"#, "'***'"),
            (r#"b'p\'a"s\\s $w\xc3\xb6/r&d'"#, "b'***'"),
            (r#"'p'"'"'a"s\s $wö/r&d'"#, "'***'"),
            (r#"+ : 'p'\''a"s\s $wö/r&d'"#, "+ : '***'"),
            (r#"declare -x V="p'a\"s\\s \$wö/r&d""#, r#"declare -x V="***""#),
            (r#"p\'a\"s\\s\ \$wö/r\&d"#, "***"),
            ("p%27a%22s%5Cs%20%24w%C3%B6/r%26d", "***"),
            ("p%27a%22s%5Cs+%24w%C3%B6%2Fr%26d", "***"),
            ("cCdhInNccyAkd8O2L3ImZA==", "***"),
            ("cCdhInNccyAkd8O2L3ImZAo=", "***"),
            ("dXNlcjpwJ2Eic1xzICR3w7YvciZk", "dXNlcjp***"),
            ("BEGIN\nnotarealkey0123456789\n", "BEGIN\n***\n"),
        ] {
            for (first, second) in (0..printed.len()).map(|at| printed.as_bytes().split_at(at)) {
                let masked = [masker.mask(first, false), masker.mask(second, true)].concat();
                assert_eq!(String::from_utf8_lossy(&masked), expected, "{printed}");
            }
        }
    }

    #[test]
    fn the_longest_of_values_with_a_common_start_is_masked() {
        let mut masker = Masker::new(["abcd", "abcd00", "abcd0011", "abcd5", "abce"]);
        assert_eq!(masker.mask(b"abcd9 abcd002 abcd0011 abcc abcd0", false), b"***9 ***2 *** abcc ");
        assert_eq!(masker.mask(b"0", true), b"***");
    }
}
