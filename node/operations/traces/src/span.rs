//! Ids, sampling and attributes of spans. Attributes hold only ids, names of regions and pools, and reason codes: the
//! details of reasons and events may quote a command or a URL.

use crate::otlp::{KIND_INTERNAL, KeyValue, Link, STATUS_ERROR, Span, Status};
use consensus_core::negotiation::Target;
use cpi::ids::{ContentDigest, TaskId};
use cpi::reason::Reason;

/// The name of the root span.
pub(crate) const ROOT: &str = "task";
/// The name of the span below which a provider puts its own. Its key is the attempt's fence.
pub(crate) const ATTEMPT: &str = "attempt";

/// The trace of one task.
pub(crate) struct TaskTrace {
    task: String,
    id: [u8; 16],
}

impl TaskTrace {
    pub(crate) fn of(task: TaskId) -> Self {
        let task = task.to_string();
        Self { id: node_api::tasks::trace_id(&task), task }
    }

    /// Regions with equal rates sample the same tasks, and a lower rate samples a subset of a higher one.
    pub(crate) fn is_sampled(&self, permille: u32) -> bool {
        u128::from_be_bytes(self.id) % 1000 < u128::from(permille)
    }

    /// `key` distinguishes spans with the same name.
    pub(crate) fn span_id(&self, name: &str, key: &str) -> Vec<u8> {
        ContentDigest::of(format!("{}/{name}/{key}", self.task).as_bytes()).0[..8].to_vec()
    }

    /// A child of the root span, or the root itself. Times are Unix milliseconds.
    pub(crate) fn span(&self, name: &str, key: &str, start_ms: u64, end_ms: u64) -> Span {
        Span {
            trace_id: self.id.to_vec(),
            span_id: self.span_id(name, key),
            parent_span_id: if name == ROOT { Vec::new() } else { self.span_id(ROOT, "") },
            name: name.to_owned(),
            kind: KIND_INTERNAL,
            start_time_unix_nano: start_ms.min(end_ms).saturating_mul(1_000_000),
            end_time_unix_nano: end_ms.saturating_mul(1_000_000),
            attributes: vec![KeyValue::text("causeway.task.id", &self.task)],
            links: Vec::new(),
            status: None,
        }
    }
}

impl Span {
    pub(crate) fn below(self, parent_span_id: Vec<u8>) -> Self {
        Self { parent_span_id, ..self }
    }

    pub(crate) fn with(mut self, key: &str, value: Option<&str>) -> Self {
        self.attributes.extend(value.map(|value| KeyValue::text(key, value)));
        self
    }

    pub(crate) fn with_target(self, target: Option<&Target>) -> Self {
        self.with("causeway.pool", target.map(|target| target.pool.as_str()))
            .with("causeway.class", target.map(|target| target.class.as_str()))
    }

    pub(crate) fn with_reason(self, reason: Option<&Reason>) -> Self {
        self.with("causeway.reason", reason.map(|reason| reason.code.code()))
    }

    /// Marks the span as an error if there is a reason.
    pub(crate) fn failed_for(self, reason: Option<&Reason>) -> Self {
        let status = reason.map(|reason| Status { message: reason.code.code().to_owned(), code: STATUS_ERROR });
        Self { status, ..self }.with_reason(reason)
    }
}

/// A link to the span that a W3C `traceparent` header names, unless the header is invalid.
pub(crate) fn link_to(traceparent: &str) -> Option<Link> {
    let mut fields = traceparent.split('-');
    let mut field = |digits: usize| {
        let is_hex = |text: &&str| text.len() == digits && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        u128::from_str_radix(fields.next().filter(is_hex)?, 16).ok()
    };
    let (version, trace, span, _flags) = (field(2)?, field(32)?, field(16)?, field(2)?);
    (version != 0xff && trace != 0 && span != 0)
        .then(|| Link { trace_id: trace.to_be_bytes().to_vec(), span_id: span.to_be_bytes()[8..].to_vec() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_ids_are_sampled_at_the_rate() {
        let traces: Vec<_> = (0..4_000_u128).map(|number| TaskTrace::of(TaskId(number.to_be_bytes()))).collect();
        let sampled = |permille| traces.iter().filter(|trace| trace.is_sampled(permille)).count();
        assert_eq!((sampled(0), sampled(1000)), (0, 4_000));
        assert!((320..480).contains(&sampled(100)), "{}", sampled(100));
    }

    #[test]
    fn only_a_valid_traceparent_is_linked() {
        let valid = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        assert_eq!(link_to(valid).map(|link| link.span_id), Some(0x00f0_67aa_0ba9_02b7_u64.to_be_bytes().to_vec()));
        let no_span = valid.replace("00f067aa0ba902b7", "0000000000000000");
        for invalid in ["", &valid[..52], &valid.to_uppercase(), &valid.replacen("00", "ff", 1), &no_span] {
            assert_eq!(link_to(invalid), None, "{invalid}");
        }
    }
}
