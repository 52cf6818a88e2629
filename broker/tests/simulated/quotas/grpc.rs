//! Quotas as gRPC clients see them.

use crate::grpc_client::{Cluster, OK, Proto};
use crate::quotas::set;

const TOO_MANY_REQUESTS: u64 = 42_900;

#[test]
fn a_grpc_send_gets_too_many_requests_and_a_receive_a_smaller_batch() {
    let cluster = Cluster::new("");
    let client = cluster.client("c", 0);
    cluster.set_group("g", false, 3);
    // The group starts at the end of the queue.
    client.receive("g", 32);
    set(&cluster.world, "group g consume", "messages", 1);
    let message = Proto::new()
        .with(1, Proto::resource("T"))
        .with(3, Proto::new().with(3, "ID"));
    let request = Proto::new().with(1, message.with(4, [b'x'; 100]));
    assert_eq!(client.call("SendMessage", &request).code(), OK);
    set(&cluster.world, "topic T send", "bytes", 1);
    assert_eq!(
        [(); 2].map(|()| client.call("SendMessage", &request).code()),
        [OK, TOO_MANY_REQUESTS]
    );
    assert_eq!([(); 2].map(|()| client.receive("g", 32).messages().len()), [1, 1]);
}
