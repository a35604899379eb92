//! The fields of protobuf messages, as mutations read and write them.

use prost::Message as _;
use tenure_fuzz::wire::{Value, read, write};
use tenure_proto::v1::{RenewItem, RenewRequest};

#[test]
fn message_of_prost_is_read_and_written_back_unchanged() {
    let item = RenewItem {
        holder_data: None,
        data_sequence: 0,
        token: u64::MAX,
        duration: Some(prost_types::Duration { seconds: -1, nanos: 5 }),
        namespace: "n".into(),
        name: "é".into(),
    };
    let bytes = RenewRequest { items: vec![item.clone(), RenewItem::default(), item] }.encode_to_vec();
    let fields = read(&bytes).expect("a message");
    assert_eq!(fields.len(), 3);
    assert!(matches!(&fields[0].value, Value::Message(item) if item.len() == 4));
    assert_eq!(write(&fields), bytes);
}

#[test]
fn truncated_message_is_refused() {
    let bytes = RenewRequest { items: vec![RenewItem { token: 300, ..RenewItem::default() }] }.encode_to_vec();
    for end in 1..bytes.len() {
        assert_eq!(read(&bytes[..end]), None, "{end}");
    }
}
