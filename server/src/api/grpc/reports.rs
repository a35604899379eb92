//! Takes holders' reports from requests. A report is untrusted, and an invalid one never fails a release.

use tenure_lease::UnixMillis;
use tenure_proto::v1::{HolderReport, holder_report::Cause};
use tonic::metadata::MetadataMap;

use crate::{
    replica::write::rules::MAX_RESULT_MESSAGE,
    storage::wire::public::{duration_ms, duration_to_wire, timestamp_ms, timestamp_to_wire},
};

/// The header in which HTTP clients can send a report.
const HEADER: &str = "tenure-report";
const MAX_DURATION_MS: u64 = 365 * 86_400_000;
/// The end of the year 9999, after which JSON cannot represent a timestamp.
const MAX_TIME_MS: u64 = 253_402_300_799_999;

/// Parses the header, for example `cause=PAUSED&duration_ms=9800`. Unknown and invalid parameters are ignored.
pub(super) fn from_header(metadata: &MetadataMap) -> Option<HolderReport> {
    let mut report = HolderReport::default();
    for (name, value) in form_urlencoded::parse(metadata.get(HEADER)?.as_encoded_bytes()) {
        match &*name {
            "cause" => report.set_cause(Cause::from_str_name(&value)?),
            "message" => report.message = value.into_owned(),
            "duration_ms" => report.duration = value.parse().ok().map(duration_to_wire),
            "stop_time_ms" => report.stop_time = value.parse().ok().map(|ms| timestamp_to_wire(UnixMillis(ms))),
            _ => {}
        }
    }
    Some(report)
}

/// Returns a report whose fields are all within bounds, or `None` if its cause is unknown.
pub(super) fn bounded(mut report: HolderReport) -> Option<Box<HolderReport>> {
    if report.cause() == Cause::Unspecified {
        return None;
    }
    report.message.truncate(report.message.floor_char_boundary(MAX_RESULT_MESSAGE));
    let duration = Some(duration_ms(report.duration)).filter(|ms| (1..=MAX_DURATION_MS).contains(ms));
    report.duration = duration.map(duration_to_wire);
    let stop_ms = timestamp_ms(report.stop_time).filter(|ms| (1..=MAX_TIME_MS).contains(ms));
    report.stop_time = stop_ms.map(|ms| timestamp_to_wire(UnixMillis(ms)));
    Some(Box::new(report))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(header: &str) -> Option<HolderReport> {
        let mut metadata = MetadataMap::new();
        metadata.insert(HEADER, header.parse().unwrap());
        from_header(&metadata).and_then(bounded).map(|report| *report)
    }

    #[test]
    fn the_header_has_every_field_of_a_report() {
        let expected = HolderReport {
            cause: Cause::NoResponse.into(),
            message: "a b&é".into(),
            duration: Some(duration_to_wire(9_800)),
            stop_time: Some(timestamp_to_wire(UnixMillis(1_799_080_000_123))),
        };
        let header = "cause=NO_RESPONSE&duration_ms=9800&stop_time_ms=1799080000123&message=a+b%26%C3%A9&later=1";
        assert_eq!(parsed(header), Some(expected));
    }

    #[test]
    fn invalid_parts_of_a_report_are_dropped() {
        for header in ["", "cause=", "cause=LATER", "cause=CAUSE_UNSPECIFIED", "message=x", "&&=%"] {
            assert_eq!(parsed(header), None, "{header}");
        }
        let plain = HolderReport { cause: Cause::Paused.into(), ..Default::default() };
        for rest in ["duration_ms=-1&stop_time_ms=x", "duration_ms=18446744073709551615&stop_time_ms=253402300800000"] {
            assert_eq!(parsed(&format!("cause=PAUSED&{rest}")).as_ref(), Some(&plain), "{rest}");
        }
        let long = parsed(&format!("cause=FAILED&message=x{}", "%C3%A9".repeat(500))).unwrap();
        assert_eq!(long.message, format!("x{}", "é".repeat(127)));
        assert_eq!(bounded(HolderReport { cause: 99, ..Default::default() }), None);
    }
}
