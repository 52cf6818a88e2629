//! Transient errors fail the applicable operations, end on time, and never corrupt stored data.

use crate::{LIMIT, one_node};
use bytes::Bytes;
use runtime::file::{self, File, OpenOptions};
use runtime::sim::{Faults, MILLION, Transient};
use rustix::io::Errno;
use std::io;
use std::path::Path;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(1);

/// The error numbers of an open, a stat, a read, a write and a bind.
async fn errors(log: &File) -> [Option<i32>; 5] {
    let number = |result: io::Result<()>| result.err().and_then(|error| error.raw_os_error());
    let read = log.read_at(0, 4096).await;
    [
        number(File::open(log.path(), OpenOptions::read_only()).await.map(drop)),
        number(file::try_exists(log.path()).await.map(|exists| assert!(exists))),
        number(read.map(|bytes| assert_eq!(bytes, vec![1; 4096]))),
        number(log.write_at(4096, &[Bytes::from_static(b"more")]).await),
        number(runtime::TcpListener::bind(([0, 0, 0, 0], 80).into(), false).map(drop)),
    ]
}

#[test]
fn each_kind_fails_its_operations_until_its_period_ends() {
    let [files, memory, space, io] =
        [Errno::MFILE, Errno::NOMEM, Errno::NOSPC, Errno::IO].map(|errno| Some(errno.raw_os_error()));
    for (kind, expected) in [
        (Transient::Descriptors, [files, None, None, None, files]),
        (Transient::Memory, [memory; 5]),
        (Transient::NoSpace, [None, None, None, space, None]),
        (Transient::ReadError, [io, io, io, None, None]),
        (Transient::WriteError, [None, None, None, io, None]),
        (Transient::ShortRead, [None; 5]),
    ] {
        let (simulation, node) = one_node(1, Faults::none());
        let create = async {
            let log = File::open(Path::new("/log"), OpenOptions::create_new()).await.unwrap();
            log.write_at(0, &[Bytes::from(vec![1; 4096])]).await.unwrap();
            log
        };
        let log = simulation.block_on(node, create, LIMIT).unwrap();
        simulation.inject(node, kind, MILLION, PERIOD);
        let probe = async move {
            let during = errors(&log).await;
            runtime::sleep(PERIOD).await;
            (during, errors(&log).await)
        };
        let (during, after) = simulation.block_on(node, probe, LIMIT).unwrap();
        assert_eq!((during, after), (expected, [None; 5]), "{kind:?}");
        assert!(simulation.report().marks.contains_key(kind.mark()), "{kind:?}");
    }
}

#[test]
fn a_filled_disk_keeps_its_size_and_a_backup_has_neither_filler_nor_locks() {
    let (simulation, node) = one_node(1, Faults::none());
    let space = || {
        let space = simulation.block_on(node, file::disk_space(Path::new("/")), LIMIT);
        space.unwrap().unwrap()
    };
    let lock = || {
        simulation
            .block_on(node, file::lock(Path::new("/lock")), LIMIT)
            .unwrap()
    };
    let (empty, _held) = (space(), lock().unwrap());
    simulation.fill_disk(node, 8192);
    assert_eq!((space().total, space().available), (empty.total, 8192));
    assert!(lock().is_err());
    simulation.set_disk(node, simulation.backup(node));
    assert_eq!(space(), empty);
    assert!(lock().is_ok());
}
