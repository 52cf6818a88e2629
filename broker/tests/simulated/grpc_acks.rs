//! gRPC acknowledgements with several entries: their results and their cost.

use crate::admin::create_topic;
use crate::grpc_client::{Call, Client, Cluster, MESSAGE_NOT_FOUND, OK, Proto};
use protocol::body::ack_receipts::{FailedAck, RECEIPTS_MAX};
use protocol::body::from_slice;
use protocol::message::receipt::ReceiptHandle;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

const INVALID_RECEIPT_HANDLE: u64 = 40_013;

fn with_messages(cores: usize, queues: u8, count: u8, is_fifo: bool) -> Cluster {
    let cluster = Cluster::on_cores(cores, &format!("shards={cores}\n"), "{enableFifoBatchDelivery: true}");
    create_topic(&cluster.world, "T", queues.into(), "");
    cluster.set_group("g", is_fifo, 16);
    for number in 0..count {
        let sent = cluster
            .world
            .send("T", (number % queues).into(), number.to_string().as_bytes());
        assert_eq!(sent.code(), ResponseCode::SUCCESS);
    }
    cluster
}

fn handles(received: &Call) -> Vec<String> {
    received
        .messages()
        .iter()
        .map(|message| message.text(&[3, 12]))
        .collect()
}

/// Returns the status code of each entry.
fn acknowledge(client: &Client<'_>, handles: &[String]) -> Vec<u64> {
    let names = Proto::new().with(1, Proto::resource("g")).with(2, Proto::resource("T"));
    let request = handles
        .iter()
        .fold(names, |request, handle| request.with(3, Proto::new().with(2, handle)));
    let entries = client.call("AckMessage", &request).responses.borrow()[0].all(2);
    assert_eq!(
        entries.iter().map(|entry| entry.text(&[2])).collect::<Vec<_>>(),
        handles
    );
    entries.iter().map(|entry| entry.number(&[3, 1])).collect()
}

/// Ends the client's session, which releases the messages that it has not acknowledged.
fn terminate(cluster: &Cluster, client: &Client<'_>) {
    assert_eq!(client.call("NotifyClientTermination", &Proto::new()).code(), OK);
    cluster.world.run_for(2);
}

#[test]
fn an_acknowledgement_of_32_entries_costs_one_log_write() {
    for is_fifo in [false, true] {
        let cluster = with_messages(1, 4, 32, is_fifo);
        let (world, client) = (&cluster.world, cluster.client("c", 0));
        let _stream = client.open_push_consumer("g", &["T"]);
        let handles = handles(&client.receive("g", 32));
        world.run_for(2);
        let writes = world.count_writes();
        assert_eq!(acknowledge(&client, &handles), [OK; 32]);
        assert_eq!(writes.get(), 1);
        world.run_for(70);
        assert_eq!(client.receive("g", 32).code(), MESSAGE_NOT_FOUND);
    }
}

#[test]
fn each_entry_has_its_own_result_in_queues_on_several_cores() {
    let cluster = with_messages(2, 4, 8, false);
    let client = cluster.client("c", 0);
    let received = client.receive("g", 32);
    let mut handles = handles(&received);
    let valid: ReceiptHandle = handles[2].parse().unwrap();
    handles[2] = ReceiptHandle {
        queue_offset: 99,
        ..valid.clone()
    }
    .to_string();
    handles.extend([
        ReceiptHandle { queue_id: 99, ..valid }.to_string(),
        "invalid".to_owned(),
        handles[0].clone(),
    ]);
    let expected: Vec<u64> = (0..11)
        .map(|entry| {
            if [2, 8, 9].contains(&entry) {
                INVALID_RECEIPT_HANDLE
            } else {
                OK
            }
        })
        .collect();
    assert_eq!(acknowledge(&client, &handles), expected);
    cluster.world.run_for(70);
    assert_eq!(client.receive("g", 32).bodies(), received.bodies()[2..3]);
}

#[test]
fn outdated_entries_of_a_fifo_group_fail_and_do_not_unblock_the_queue() {
    let cluster = with_messages(1, 1, 3, true);
    let (first, second) = (cluster.client("first", 0), cluster.client("second", 0));
    let _streams = [&first, &second].map(|client| client.open_push_consumer("g", &["T"]));
    let old = handles(&first.receive("g", 2));
    terminate(&cluster, &first);
    let new = handles(&second.receive("g", 2));
    assert_eq!(
        acknowledge(&second, &[new[0].clone(), old[1].clone()]),
        [OK, INVALID_RECEIPT_HANDLE]
    );
    assert_eq!(second.receive("g", 2).code(), MESSAGE_NOT_FOUND);
    assert_eq!(acknowledge(&second, &new), [OK, OK]);
    assert_eq!(second.receive("g", 2).bodies(), ["2"]);
}

#[test]
fn the_broker_rejects_malformed_lines_and_too_many() {
    let cluster = Cluster::new("");
    let request = |body: &[u8]| {
        cluster.world.request(
            RequestCode::ACK_RECEIPTS,
            &[("topic", "T"), ("consumerGroup", "g")],
            body,
        )
    };
    let response = request(b"\n%\t0 1 1 0 0 a 0 0\n\t0 1 1 0 0 a -1 0\n");
    let failed: Vec<FailedAck> = from_slice(response.0.body()).unwrap();
    assert!(failed.iter().map(|failed| failed.line).eq(0..3), "{failed:?}");
    assert_eq!(
        request(&[b'\n'; RECEIPTS_MAX + 1]).code(),
        ResponseCode::MESSAGE_ILLEGAL
    );
    assert_eq!(request(&[0xFF]).code(), ResponseCode::MESSAGE_ILLEGAL);
}
