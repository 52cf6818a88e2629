//! The object store of a test: a directory, or SeaweedFS on the loopback interface of a network namespace.

use super::{LIMIT, await_that};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use tempfile::TempDir;
use tests::harness::{Process, clients_dir};
use tests::hosts::Hosts;
use tests::load::run_on_loop;

pub(super) const S3_URL: &str = "http://127.0.0.1:8333/history";
const ACCESS_KEY: &str = "testkey";
const SECRET_KEY: &str = "testsecret";

/// Field order is drop order.
pub(super) struct Bucket {
    server: Option<(Process, Hosts)>,
    home: TempDir,
}

impl Bucket {
    pub(super) fn directory() -> Bucket {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join("bucket")).unwrap();
        std::fs::write(home.path().join("unmounted"), "").unwrap();
        Bucket { server: None, home }
    }

    /// Moves this thread, and all that it starts later, into the server's network namespace.
    pub(super) fn seaweedfs() -> Bucket {
        let mut weed = clients_dir().with_file_name("seaweedfs").join("bin/weed");
        if !weed.is_file() {
            skip::unless_installed("weed");
            weed = PathBuf::from("weed");
        }
        let hosts = Hosts::new(1).unwrap_or_else(|why| skip::because(&why));
        hosts.enter(1);
        let home = tempfile::tempdir().unwrap();
        let arguments = "server -dir=/tmp -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false \
                         -master.volumeSizeLimitMB=1024 -volume.max=60 -s3 -s3.port=8333";
        // The server's parts communicate through sockets in /tmp, which all its instances would share.
        let script = r#"exec 3< "$(command -v "$0")" && mount --bind . /tmp && exec /proc/self/fd/3 "$@""#;
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", script]).arg(weed);
        command.args(arguments.split(' ')).current_dir(home.path());
        command.env("AWS_ACCESS_KEY_ID", ACCESS_KEY);
        let server = Process::start("weed", command.env("AWS_SECRET_ACCESS_KEY", SECRET_KEY));
        // The bucket can be created before a volume accepts data.
        let put = |url: &str, body: &str| {
            let mut curl = curl();
            curl.args(["-X", "PUT", "--data-binary", body, url]);
            curl.stderr(Stdio::null()).status().unwrap().success()
        };
        await_that("the bucket is created", LIMIT, || put(S3_URL, ""));
        await_that("the bucket is writable", LIMIT, || put(&format!("{S3_URL}/x"), "x"));
        let server = Some((server, hosts));
        Bucket { server, home }
    }

    fn path(&self) -> PathBuf {
        self.home.path().join("bucket")
    }

    pub(super) fn url(&self) -> String {
        match self.server {
            Some(_) => format!("{S3_URL}/prefix"),
            None => self.path().display().to_string(),
        }
    }

    /// The lines of `broker.conf` that turn tiered storage on.
    pub(super) fn lines(&self) -> String {
        format!(
            "tieredStoreUrl={}\nobjectStoreAccessKey={ACCESS_KEY}\nobjectStoreSecretKey={SECRET_KEY}\n",
            self.url()
        )
    }

    pub(super) fn set_available(&self, is_available: bool) {
        match (&self.server, is_available) {
            (Some((server, _)), true) => server.resume(),
            (Some((server, _)), false) => server.pause(),
            // A file takes the directory's place, because an upload in flight would create a missing one again.
            (None, _) => {
                assert_ne!(self.path().is_dir(), is_available);
                let other = self.home.path().join("unmounted");
                renameat_with(CWD, self.path(), CWD, other, RenameFlags::EXCHANGE).unwrap();
            }
        }
    }

    pub(super) fn with_client<T>(&self, work: impl AsyncFnOnce(runtime::objects::Bucket) -> T) -> T {
        let lines = self.lines();
        let value = |key: &str| {
            let mut pairs = lines.lines().filter_map(|line| line.split_once('='));
            pairs.find(|(name, _)| *name == key).map_or("", |(_, value)| value)
        };
        let location = objects::Location::from_keys(value).unwrap().unwrap();
        run_on_loop(async { work(objects::open(&location, objects::Priority::Normal).await.unwrap()).await })
    }
}

/// A command for signed requests to SeaweedFS, which discards the response.
pub(super) fn curl() -> Command {
    let mut curl = Command::new("curl");
    curl.args(["-sSf", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3"]);
    curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
    curl.args(["--user", &format!("{ACCESS_KEY}:{SECRET_KEY}")]);
    curl.stdout(Stdio::null());
    curl
}
