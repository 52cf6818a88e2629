//! Compares the generator's protobuf declarations with the proxy's.
//!
//! The framing and the members of a `oneof` are covered by `tests/system/processes/grpc_load.rs`.

#[path = "../../../../broker/proxy/src/api/wire.rs"]
#[expect(dead_code, reason = "the generator uses a subset of the protocol")]
mod proxy;

use super::wire;
use prost::Message;
use prost::encoding::{WireType, encode_key};

/// Returns the name and wire type of a field, as the decoder reports them for a value of the wrong type.
fn field<M: Message + Default>(number: u32) -> Option<String> {
    let mut bytes = Vec::new();
    encode_key(number, WireType::ThirtyTwoBit, &mut bytes);
    bytes.extend([0xff; 4]);
    let error = M::decode(bytes.as_slice()).err()?.to_string();
    Some(
        error
            .split_once('.')
            .expect("the error names Message.field")
            .1
            .to_owned(),
    )
}

fn assert_subset<Subset: Message + Default, Full: Message + Default>() {
    let name = std::any::type_name::<Subset>();
    let numbers: Vec<u32> = (1..100).filter(|&number| field::<Subset>(number).is_some()).collect();
    assert!(!numbers.is_empty(), "{name}");
    for number in numbers {
        assert_eq!(
            field::<Subset>(number),
            field::<Full>(number),
            "field {number} of {name}"
        );
    }
}

#[test]
fn fields_have_the_numbers_and_wire_types_of_the_proxy() {
    macro_rules! compare {
        ($($name:ident)*) => { $(assert_subset::<wire::$name, proxy::$name>();)* };
    }
    compare! {
        Status Resource FilterExpression Publishing Subscription SubscriptionEntry HeartbeatRequest
        NotifyClientTerminationRequest Message SystemProperties SendMessageRequest SendMessageResponse SendResultEntry
        Broker MessageQueue ReceiveMessageRequest AckMessageRequest AckMessageEntry
    }
    assert_subset::<wire::Time, proxy::Duration>();
    assert_subset::<wire::StatusResponse, proxy::AckMessageResponse>();
    assert_subset::<wire::StatusResponse, proxy::TelemetryCommand>();
}

#[test]
fn constants_have_the_values_of_the_proxy() {
    use proxy::{ClientType, Code, Encoding, FilterType, MessageType};
    assert_eq!(wire::OK, Code::Ok as i32);
    assert_eq!(wire::BAD_REQUEST, Code::BadRequest as i32);
    assert_eq!(wire::UNAUTHORIZED, Code::Unauthorized as i32);
    assert_eq!(wire::MESSAGE_NOT_FOUND, Code::MessageNotFound as i32);
    assert_eq!(wire::HA_NOT_AVAILABLE, Code::HaNotAvailable as i32);
    assert_eq!(wire::MASTER_PERSISTENCE_TIMEOUT, Code::MasterPersistenceTimeout as i32);
    assert_eq!(wire::SLAVE_PERSISTENCE_TIMEOUT, Code::SlavePersistenceTimeout as i32);
    assert_eq!(wire::CLIENT_PRODUCER, ClientType::Producer as i32);
    assert_eq!(wire::CLIENT_SIMPLE_CONSUMER, ClientType::SimpleConsumer as i32);
    assert_eq!(wire::ENCODING_IDENTITY, Encoding::Identity as i32);
    assert_eq!(wire::MESSAGE_NORMAL, MessageType::Normal as i32);
    assert_eq!(wire::FilterExpression::all().kind, FilterType::Tag as i32);
}
