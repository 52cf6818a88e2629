//! A gRPC consumer receives a compressed body in a form that its client can read.

use crate::grpc_client::{Call, Client, Cluster, Proto};
use flate2::Compression;
use flate2::read::{GzEncoder, ZlibEncoder};
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::io::Read;

const IDENTITY: u64 = 1;
const GZIP: u64 = 2;
const MIB: usize = 1 << 20;

fn read(mut encoder: impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    encoder.read_to_end(&mut bytes).unwrap();
    bytes
}

fn zlib(plain: &[u8]) -> Vec<u8> {
    read(ZlibEncoder::new(plain, Compression::fast()))
}

/// Sends as a remoting producer does that has compressed the body.
fn send(cluster: &Cluster, compressed: &[u8]) {
    let fields = [
        ("producerGroup", "p"),
        ("topic", "T"),
        ("defaultTopic", "TBW102"),
        ("defaultTopicQueueNums", "4"),
        ("queueId", "0"),
        ("sysFlag", "1"),
        ("bornTimestamp", "1"),
        ("flag", "0"),
    ];
    let sent = cluster.world.request(RequestCode::SEND_MESSAGE, &fields, compressed);
    assert_eq!(sent.code(), ResponseCode::SUCCESS);
}

fn client<'a>(cluster: &'a Cluster, library: (&'static str, &'static str)) -> Client<'a> {
    let mut client = cluster.client("c", 0);
    client.library = library;
    client
}

/// The encoding and the body of each message.
fn contents(received: &Call) -> Vec<(u64, Vec<u8>)> {
    let content = |message: &Proto| (message.number(&[3, 5]), message.get(&[4]).unwrap().0);
    received.messages().iter().map(content).collect()
}

#[test]
fn a_body_stays_compressed_only_for_the_clients_that_can_read_it() {
    let plain = b"high342PspE";
    let zstd = [&[0x28, 0xB5, 0x2F, 0xFD, 0x20, 11, 11 << 3 | 1, 0, 0][..], plain].concat();
    let stored = [zlib(plain), read(GzEncoder::new(&plain[..], Compression::fast())), zstd];
    let cluster = Cluster::new("");
    stored.iter().for_each(|body| send(&cluster, body));
    for (library, is_read) in [
        (("JAVA", "5.0.8"), [true, true, true]),
        (("JAVA", "5.0.7"), [true, false, false]),
        (("PYTHON", "5.1.2"), [true, true, false]),
        (("HTTP", "1.0.8"), [false, true, false]),
        (("RUST", "5.0.0"), [false, false, false]),
    ] {
        let group = format!("{}{}", library.0, library.1.replace('.', "_"));
        cluster.set_group(&group, false, 16);
        let received = client(&cluster, library).receive(&group, 32);
        let expected = stored.iter().zip(is_read).map(|(stored, is_read)| match is_read {
            true => (GZIP, stored.clone()),
            false => (IDENTITY, plain.to_vec()),
        });
        assert_eq!(contents(&received), Vec::from_iter(expected), "{library:?}");
        if library.0 == "RUST" {
            assert_eq!(received.messages()[0].text(&[3, 4, 2]), "FEDCBA98");
        }
    }
}

#[test]
fn an_invalid_or_oversized_body_is_delivered_as_it_is_stored() {
    let cluster = Cluster::new("");
    cluster.set_group("g", false, 16);
    let stored = [b"no zlib".to_vec(), zlib(&vec![0; 4 * MIB + 1])];
    stored.iter().for_each(|body| send(&cluster, body));
    let received = client(&cluster, ("RUST", "5.0.0")).receive("g", 32);
    assert_eq!(contents(&received), stored.map(|body| (GZIP, body)));
}

/// The smaller proxy has no room for a single body, and the larger one for only a few.
#[test]
fn bodies_that_outgrow_the_memory_arrive_in_later_receives_without_using_attempts() {
    for (memory, is_fifo) in [(4 * MIB, false), (4 * MIB, true), (16 * MIB, false), (16 * MIB, true)] {
        let cluster = Cluster::with_proxy_memory(1, "", "{enableFifoBatchDelivery: true}", memory);
        cluster.set_group("g", is_fifo, 0);
        let bodies = Vec::from_iter((0..8).map(|number| vec![number; MIB]));
        bodies.iter().for_each(|body| send(&cluster, &zlib(body)));
        let (client, mut delivered) = (client(&cluster, ("RUST", "5.0.0")), Vec::new());
        let _stream = client.open_push_consumer("g", &["T"]);
        while delivered.len() < bodies.len() {
            let received = client.receive("g", 32);
            let batch = contents(&received);
            let case = format!("{memory} bytes, FIFO: {is_fifo}, after {}", delivered.len());
            assert!((1..=3).contains(&batch.len()), "{} messages with {case}", batch.len());
            client.acknowledge("g", &received);
            delivered.extend(batch.into_iter().map(|(_encoding, body)| body));
        }
        if !is_fifo {
            delivered.sort();
        }
        assert!(delivered == bodies, "{memory} bytes, FIFO: {is_fifo}");
    }
}
