//! Tests the client against a loopback server.

mod mock;

use crate::Priority;
use crate::backend::Threaded;
use crate::location::{Location, Place, Server};
use crate::progress::Progress;
use bytes::Bytes;
use mock::{Mock, State};
use runtime::objects::{Bucket, Error};
use runtime::probe::{IoPath, Refusal};
use std::sync::Arc;
use std::time::Duration;

pub(super) fn server(lines: &str) -> Server {
    let lines = format!("{lines} objectStoreAccessKey=key objectStoreSecretKey=secret");
    let value = |key: &str| {
        lines
            .split(' ')
            .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
    };
    match Location::from_keys(|key| value(key).unwrap_or("")) {
        Ok(Some(Location(Place::S3(server)))) => Server {
            fixed_ip: Some([127, 0, 0, 1].into()),
            variable: |_name| None,
            ..server
        },
        other => panic!("{other:?}"),
    }
}

fn backend(mock: &Mock) -> Threaded {
    let (port, is_virtual) = (mock.port, mock.state().needs_virtual_host);
    let lines = format!("tieredStoreUrl=http://localhost:{port}/history/p objectStoreVirtualHosted={is_virtual}");
    Threaded::start(&Location(Place::S3(server(&lines))), Priority::Normal).unwrap()
}

fn with_bucket(state: State, test: impl AsyncFnOnce(Bucket, Mock)) {
    let mock = Mock::start(state);
    let bucket = Bucket::new(Arc::new(backend(&mock)), "mock");
    runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), test(bucket, mock)).unwrap();
}

fn oss() -> State {
    State {
        is_oss: true,
        needs_virtual_host: true,
        ..State::default()
    }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Error>, words: &str) {
    let has_advice = |text: &str| text.contains(words) && text.contains("fix:");
    assert!(
        matches!(&result, Err(Error::Refused(text)) if has_advice(text)),
        "{words}: {result:?}"
    );
}

#[test]
fn s3_oss_and_cos_give_the_same_results() {
    let cos = State {
        is_cos: true,
        ..State::default()
    };
    for state in [State::default(), oss(), cos] {
        with_bucket(state, async |bucket, mock| {
            bucket.create("d/a", "first".into()).await.unwrap();
            assert_eq!(bucket.create("d/a", "second".into()).await, Err(Error::AlreadyExists));
            for (range, bytes) in [(0..5, "first"), (1..3, "ir"), (2..9, "rst"), (5..9, "")] {
                assert_eq!(bucket.get("d/a", range).await.unwrap(), bytes);
            }
            mock.state().requests = 0;
            for number in 0..250 {
                bucket.create(&format!("d/{number}"), "x".into()).await.unwrap();
            }
            assert_eq!(mock.state().requests, 250);
            assert_eq!(bucket.list("d").await.unwrap().len(), 251);
            assert_eq!(
                [bucket.delete("d/a").await, bucket.delete("d/a").await],
                [Ok(()), Ok(())]
            );
            assert_eq!(bucket.get("d/a", 0..5).await, Err(Error::NotFound));
        });
    }
}

#[test]
fn requests_go_through_the_proxy_of_their_scheme() {
    static PROXY: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    with_bucket(State::default(), async |_bucket, mock| {
        PROXY.set(format!("http://me:word@127.0.0.1:{}", mock.port)).unwrap();
        let open = |scheme| {
            let server = Server {
                variable: |name| PROXY.get().filter(|_url| name.starts_with("HTTP")).cloned(),
                ..server(&format!("tieredStoreUrl={scheme}://localhost:{}/history", mock.port))
            };
            let backend = Threaded::start(&Location(Place::S3(server)), Priority::Normal).unwrap();
            Bucket::new(Arc::new(backend), "mock")
        };
        let seen = |method| Some(format!("{method} localhost:{} Basic bWU6d29yZA==", mock.port));
        open("http").create("a", "first".into()).await.unwrap();
        assert_eq!(mock.state().proxied, seen("PUT"));
        assert_refused(open("https").list("d").await, "HTTPS_PROXY");
        assert_eq!(mock.state().proxied, seen("CONNECT"));
    });
}

#[test]
fn a_versioned_oss_bucket_is_refused_before_it_overwrites() {
    with_bucket(oss(), async |bucket, mock| {
        bucket.create("a", "first".into()).await.unwrap();
        mock.state().overwrites = true;
        assert_refused(bucket.create("b", "first".into()).await, "versioning");
        let before = mock.state().objects.clone();
        for bucket in [bucket, Bucket::new(Arc::new(backend(&mock)), "restarted")] {
            assert_refused(bucket.create("a", "second".into()).await, "versioning");
        }
        assert_eq!(mock.state().objects, before);
    });
}

#[test]
fn a_retryable_response_is_neither_an_existing_object_nor_a_refusal() {
    with_bucket(State::default(), async |bucket, mock| {
        for (status, code) in [
            (409, "ConditionalRequestConflict"),
            (409, "OperationAborted"),
            (400, "RequestTimeout"),
            (429, ""),
            (503, "SlowDown"),
        ] {
            mock.state().rejection = Some(("PUT", status, code));
            let result = bucket.create("a", "x".into()).await;
            assert!(matches!(result, Err(Error::Unavailable(_))), "{code}: {result:?}");
        }
    });
}

#[test]
fn a_refusal_has_advice_and_ends_with_its_cause() {
    with_bucket(State::default(), async |bucket, mock| {
        for (status, code, words) in [
            (400, "ExpiredToken", "AWS_SESSION_TOKEN"),
            (403, "SecurityTokenExpired", "AWS_SESSION_TOKEN"),
            (301, "PermanentRedirect", "objectStoreRegion"),
            (403, "SecondLevelDomainForbidden", "objectStoreVirtualHosted"),
            (403, "InvalidObjectState", "archived"),
            (403, "InDebt", "InDebt"),
            (409, "FileImmutable", "retention policy"),
            (404, "NoSuchBucket", "does not exist"),
            (404, "", "tieredStoreUrl"),
            (501, "NotImplemented", "NotImplemented"),
        ] {
            mock.state().rejection = Some(("PUT", status, code));
            assert_refused(bucket.create("a", "x".into()).await, words);
            mock.state().rejection = Some(("GET", status, code));
            assert_refused(bucket.get("a", 0..1).await, words);
            assert_refused(bucket.list("d").await, words);
            mock.state().rejection = Some(("DELETE", status, code));
            assert_refused(bucket.delete("a").await, words);
        }
        bucket.create("a", "first".into()).await.unwrap();
        assert_eq!(bucket.create("a", "second".into()).await, Err(Error::AlreadyExists));
    });
}

#[test]
fn a_full_bucket_is_recognized() {
    with_bucket(State::default(), async |bucket, mock| {
        for (status, code) in [
            (403, "QuotaExceeded"),
            (400, "XMinioAdminBucketQuotaExceeded"),
            (507, ""),
        ] {
            mock.state().rejection = Some(("PUT", status, code));
            assert!(matches!(bucket.create("a", "x".into()).await, Err(Error::Full(_))));
        }
    });
}

/// At 1 MiB/s, it takes longer than its stall limit.
#[test]
fn a_slow_upload_completes() {
    with_bucket(State::default(), async |_bucket, mock| {
        mock.state().piece_time = Duration::from_millis(16);
        let (bytes, progress) = (Bytes::from(vec![7; 10 << 20]), Progress::new(Duration::from_secs(8)));
        backend(&mock).write("a".into(), bytes.clone(), progress).await.unwrap();
        assert!(mock.state().objects["p/a"] == bytes);
    });
}

#[test]
fn a_slow_download_completes() {
    with_bucket(State::default(), async |bucket, mock| {
        bucket.create("a", vec![7; 512 << 10].into()).await.unwrap();
        mock.state().piece_time = Duration::from_millis(250);
        assert_eq!(bucket.get("a", 0..512 << 10).await.unwrap().len(), 512 << 10);
    });
}

#[test]
fn a_link_that_dies_during_a_transfer_is_noticed() {
    with_bucket(State::default(), async |bucket, mock| {
        let bytes = Bytes::from(vec![7; 17 << 10]);
        bucket.create("a", bytes.clone()).await.unwrap();
        mock.state().piece_time = Duration::from_secs(3600);
        let (writer, copy) = (bucket.clone(), bytes.clone());
        let write = runtime::spawn(async move { writer.create("b", copy).await });
        assert!(matches!(bucket.get("a", 0..17 << 10).await, Err(Error::Unavailable(_))));
        assert!(matches!(write.await, Some(Err(Error::Unavailable(_)))));
        mock.state().piece_time = Duration::ZERO;
        bucket.create("b", bytes).await.unwrap();
    });
}
