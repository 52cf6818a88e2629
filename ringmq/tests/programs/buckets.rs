//! The check of a bucket by `ringmq check --bucket` and by a first start, against a loopback server.

#[path = "../../../engine/objects/src/s3/tests/mock.rs"]
mod mock;

use super::{Process, path, run, text};
use mock::{Mock, State};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

fn configure(folder: &TempDir, mock: &Mock, port: u16) -> String {
    let (file, store) = (path(folder, "broker.conf"), path(folder, "store"));
    let lines = format!(
        "brokerName=b\nbrokerIP1=127.0.0.1\nbindAddress=127.0.0.1\nlistenPort={port}\nstorePathRootDir={store}\nshards=1\n\
         mappedFileSizeCommitLog=16777216\ntieredStoreGroupCommitTimeout=100\n\
         tieredStoreUrl=http://127.0.0.1:{}/history\nobjectStoreAccessKey=key\nobjectStoreSecretKey=secret\n",
        mock.port
    );
    std::fs::write(&file, lines).unwrap();
    file
}

#[test]
fn a_bucket_that_lacks_a_request_fails_the_check_and_the_first_start() {
    for (is_oss, rejection, words) in [
        (false, Some(("PUT", 403, "AccessDenied")), "failed to write"),
        (false, Some(("DELETE", 403, "AccessDenied")), "failed to delete"),
        (false, Some(("GET", 400, "ExpiredToken")), "session token"),
        (false, Some(("PUT", 200, "")), "does not return it"),
        (false, None, "despite If-None-Match"),
        (true, None, "versioning"),
    ] {
        let mock = Mock::start(State {
            is_oss,
            rejection,
            overwrites: rejection.is_none(),
            ..State::default()
        });
        let folder = tempfile::tempdir().unwrap();
        let file = configure(&folder, &mock, 25131);
        assert!(run(&["check", &file]).status.success() && mock.state().requests == 0);

        let (check, serve) = (["check", "--bucket", &file], ["serve", "broker", "-c", &file]);
        assert_eq!(Process::start(&serve).first_line().0, "", "{words}");
        for output in [run(&check), run(&serve)] {
            let printed = [text(&output.stdout), text(&output.stderr)].concat();
            let has_advice = |line: &str| line.contains(words) && line.contains("fix:");
            assert!(
                !output.status.success() && printed.lines().any(has_advice),
                "{words}: {printed}"
            );
        }
        assert_eq!(mock.state().objects.is_empty(), words != "failed to delete");
    }
}

#[test]
fn a_broker_uploads_to_oss_and_the_check_leaves_its_prefix_unchanged() {
    let mock = Mock::start(State {
        is_oss: true,
        ..State::default()
    });
    let folder = tempfile::tempdir().unwrap();
    let file = configure(&folder, &mock, 25151);
    let (check, serve) = (["check", "--bucket", &file], ["serve", "broker", "-c", &file]);
    assert!(text(&run(&check).stdout).contains("is unused") && mock.state().objects.is_empty());

    let mut broker = Process::start(&serve);
    let (line, _rest) = broker.first_line();
    assert!(line.contains("boot success"));
    let limit = Instant::now() + Duration::from_secs(60);
    let has = |part| mock.state().objects.keys().any(|key| key.contains(part));
    while !(has("/objects/") && has("/manifests/00000000000000000002")) {
        assert!(Instant::now() < limit, "nothing was uploaded");
        std::thread::sleep(Duration::from_millis(10));
    }
    assert!(run(&check).status.success());
    assert_eq!(broker.signal_and_wait("-TERM"), Some(0));

    // Once the bucket is in use, sends must not depend on it.
    mock.state().rejection = Some(("PUT", 403, "AccessDenied"));
    assert!(Process::start(&serve).first_line().0.contains("boot success"));
    assert_eq!(run(&check).status.code(), Some(253));

    mock.state().rejection = None;
    let before = mock.state().objects.clone();
    assert!(text(&run(&check).stdout).contains("holds the history"));
    assert!(mock.state().objects == before);
    let mut verify = Command::new(env!("CARGO_BIN_EXE_mqstore"));
    let verified = verify.args(["tiered", "verify", "-c", &file]).output().unwrap();
    assert!(verified.status.success(), "{verified:?}");
}
