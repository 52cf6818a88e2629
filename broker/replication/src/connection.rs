//! Opens a connection to the HA port of another broker.

use crate::wire::{Answer, Hello, Line};
use auth::Credentials;
use runtime::TcpStream;
use std::io;
use std::time::Duration;

/// How long a connection may take to come about, and its hello to be answered.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// A connection to a master's HA port, for a broker of this name.
pub(crate) async fn connect(address: &str, own: Option<&Credentials>) -> io::Result<Line> {
    Ok(Line::new(open(address).await?).of(own))
}

/// The connection itself.
pub(crate) async fn open(address: &str) -> io::Result<TcpStream> {
    let connect = async { TcpStream::connect(remoting::address::resolve(address).await?).await };
    let stream = runtime::timeout(CONNECT_LIMIT, connect).await;
    let stream = stream
        .map_err(|_late| io::Error::from(io::ErrorKind::TimedOut))
        .flatten();
    stream.map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("the master's HA port {address} cannot be reached: {error}"),
        )
    })
}

/// Says hello and waits for the answer.
pub(crate) async fn greet(line: &mut Line, hello: &Hello) -> io::Result<Answer> {
    let answer = runtime::timeout(CONNECT_LIMIT, line.say_hello(hello)).await;
    answer
        .map_err(|_late| io::Error::new(io::ErrorKind::TimedOut, "the master does not answer"))
        .flatten()
}
