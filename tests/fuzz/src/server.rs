//! Fuzzes a whole server through one connection: protocol detection, partial frames, dispatch and handlers. The server
//! is the name server or its controller, on a simulated network, so that runs are small and deterministic.

use crate::choose;
use bytes::{Bytes, BytesMut};
use namesrv::NameServer;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connections, Limits, NoRequests, RpcClient};
use runtime::TcpStream;
use runtime::sim::{Faults, Options, Simulation};
use std::io::IoSlice;
use std::rc::Rc;
use std::time::Duration;

const NAME_SERVER: &str = "10.0.0.1:9876";
const CONTROLLER: &str = "10.0.0.1:9878";
/// Virtual time within which a healthy server responds.
const LIMIT: Duration = Duration::from_secs(1);

pub(crate) fn connection(input: &[u8]) {
    try_port(NAME_SERVER, RequestCode::GET_BROKER_CLUSTER_INFO, input);
}

pub(crate) fn controller(input: &[u8]) {
    try_port(CONTROLLER, RequestCode::CONTROLLER_GET_METADATA_INFO, input);
}

/// Input: a byte that selects the chunk size, then the data. The server must still serve another client afterwards.
fn try_port(address: &'static str, probe: RequestCode, input: &[u8]) {
    let Some((step, input)) = choose(input, 64) else { return };
    let input = input.to_vec();
    let options = Options {
        faults: Faults::none(),
        ..Options::default()
    };
    let simulation = Simulation::new(1, options);
    let server = simulation.node("server", [10, 0, 0, 1].into());
    simulation.start(server, move || serve(address == CONTROLLER));
    let peer = simulation.node("peer", [10, 0, 0, 2].into());
    simulation.start(peer, runtime::signal::terminated);
    simulation.run_for(Duration::from_millis(if address == CONTROLLER { 5000 } else { 10 }));
    let task = async move {
        send_input(address, input, step * 16 + 1).await;
        send_probe(address, probe).await
    };
    match simulation.block_on(peer, task, Duration::from_secs(60)) {
        Ok(code) => assert_eq!(code, ResponseCode::SUCCESS, "a valid request must succeed"),
        Err(stopped) => panic!("the client did not finish: {stopped}"),
    }
}

async fn serve(with_controller: bool) {
    let mut settings = namesrv::config::TABLE.defaults();
    let text = format!(
        "kvConfigPath=/data/kv.json\nconfigStorePath=/data/n.properties\nenableControllerInNamesrv={with_controller}\n\
         controllerDLegerGroup=g\ncontrollerDLegerPeers=n0-{CONTROLLER}\ncontrollerDLegerSelfId=n0\ncontrollerStorePath=/data/controller\n"
    );
    settings.read_file("simulated.conf", text).unwrap();
    let _server = NameServer::start(settings, None, |_name| None).await.unwrap();
    std::future::pending::<()>().await;
}

/// Sends the input in chunks, then reads until the server is idle or closes the connection.
async fn send_input(address: &str, input: Vec<u8>, step: usize) {
    let stream = TcpStream::connect(address.parse().unwrap()).await.unwrap();
    let mut responses = BytesMut::new();
    for part in input.chunks(step) {
        if stream.try_write(&[IoSlice::new(part)]).is_err() {
            break;
        }
        runtime::sleep(Duration::from_millis(1)).await;
    }
    let quiet = Duration::from_millis(50);
    while let Ok(Ok(count)) = runtime::timeout(quiet, stream.read(&mut responses)).await {
        if count == 0 {
            break;
        }
    }
}

async fn send_probe(address: &str, code: RequestCode) -> ResponseCode {
    let client = RpcClient::new(Connections::new(Limits::default()), Rc::new(NoRequests));
    let response = client.invoke(address, code, |_| {}, Bytes::new(), LIMIT).await;
    response.expect("the server must respond").response_code()
}
