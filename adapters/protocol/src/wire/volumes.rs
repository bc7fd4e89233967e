//! Conversions between contract and wire types for lasting volumes.

use super::tasks::path_text;
use super::{WireError, proto, text};
use adapter_contract::volume::{VolumeAction, VolumeReport, VolumeRequest};

impl From<VolumeRequest> for proto::VolumeRequest {
    fn from(request: VolumeRequest) -> Self {
        let action = match request.action {
            VolumeAction::Check => proto::VolumeAction::Check,
            VolumeAction::Create => proto::VolumeAction::Create,
            VolumeAction::Grow => proto::VolumeAction::Grow,
            VolumeAction::Delete => proto::VolumeAction::Delete,
            _ => proto::VolumeAction::Inspect,
        };
        Self { id: request.id.to_string(), action: action.into(), size_bytes: request.size_bytes, pool: request.pool }
    }
}

impl TryFrom<proto::VolumeRequest> for VolumeRequest {
    type Error = WireError;
    fn try_from(wire: proto::VolumeRequest) -> Result<Self, WireError> {
        let action = match proto::VolumeAction::try_from(wire.action) {
            Ok(proto::VolumeAction::Inspect) => VolumeAction::Inspect,
            Ok(proto::VolumeAction::Check) => VolumeAction::Check,
            Ok(proto::VolumeAction::Create) => VolumeAction::Create,
            Ok(proto::VolumeAction::Grow) => VolumeAction::Grow,
            Ok(proto::VolumeAction::Delete) => VolumeAction::Delete,
            Err(_) => return Err(WireError::new("action", "a known action")),
        };
        let id = wire.id.parse().map_err(|_| WireError::new("id", "26 characters of Crockford base32"))?;
        Ok(Self::new(id, action, wire.size_bytes, text("pool", wire.pool)?))
    }
}

impl From<VolumeReport> for proto::VolumeReport {
    fn from(report: VolumeReport) -> Self {
        let source = path_text(&report.source);
        Self { exists: report.exists, source, used_bytes: report.used_bytes, shared: report.is_shared }
    }
}

impl TryFrom<proto::VolumeReport> for VolumeReport {
    type Error = WireError;
    fn try_from(wire: proto::VolumeReport) -> Result<Self, WireError> {
        let mut report = Self::default();
        (report.exists, report.used_bytes, report.is_shared) = (wire.exists, wire.used_bytes, wire.shared);
        report.source = text("source", wire.source)?.into();
        Ok(report)
    }
}
