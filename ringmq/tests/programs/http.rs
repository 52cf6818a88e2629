//! Tests the HTTP port of a broker process: metrics, health and the console API, with and without authentication.

use crate::{MQADMIN, RINGMQ};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// A `ringmq up` process with its own data directory, killed on drop.
struct Up {
    process: Child,
    folder: tempfile::TempDir,
    http_port: u16,
    namesrv_port: u16,
}

impl Up {
    /// Uses nine ports, starting at `first`.
    fn start(first: u16, more: &[&str]) -> Up {
        Up::start_in(tempfile::tempdir().unwrap(), first, more)
    }

    fn start_in(folder: tempfile::TempDir, first: u16, more: &[&str]) -> Up {
        let port = |further: u16| (first + further).to_string();
        let mut command = Command::new(RINGMQ);
        command.arg("up").arg("--data").arg(folder.path());
        command.args([
            "--namesrv-port",
            &port(0),
            "--port",
            &port(4),
            "--grpc-port",
            &port(7),
            "--http-port",
            &port(8),
        ]);
        let mut process = command
            .args(more)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let ready = lines.next().unwrap().unwrap();
        assert!(ready.starts_with("ready"), "{ready}");
        let url = format!("http://127.0.0.1:{}", first + 8);
        assert!(
            lines.by_ref().map_while(Result::ok).any(|line| line.ends_with(&url)),
            "the banner must show the console URL"
        );
        Up {
            process,
            folder,
            http_port: first + 8,
            namesrv_port: first,
        }
    }

    /// Sends a request with extra header lines, and returns the response's status, headers and body.
    fn request(&self, line: &str, header: &str, body: &str) -> (u16, String, String) {
        let mut stream = TcpStream::connect(("127.0.0.1", self.http_port)).unwrap();
        let host = if header.contains("Host:") {
            String::new()
        } else {
            format!("Host: 127.0.0.1:{}\r\n", self.http_port)
        };
        let length = body.len();
        write!(
            stream,
            "{line} HTTP/1.1\r\n{host}{header}Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        )
        .unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (header, body) = response.split_once("\r\n\r\n").unwrap();
        let status = header.split(' ').nth(1).unwrap().parse().unwrap();
        (status, header.to_ascii_lowercase(), body.to_owned())
    }

    fn get(&self, path: &str) -> (u16, String) {
        let (status, _header, body) = self.request(&format!("GET {path}"), "", "");
        (status, body)
    }

    fn post(&self, path: &str, header: &str, body: &str) -> (u16, String, String) {
        self.request(
            &format!("POST {path}"),
            &format!("Content-Type: application/json\r\n{header}"),
            body,
        )
    }

    fn mqadmin(&self, arguments: &[&str]) -> String {
        let name_server = format!("127.0.0.1:{}", self.namesrv_port);
        let output = Command::new(MQADMIN)
            .args(arguments)
            .args(["-n", &name_server])
            .output()
            .unwrap();
        String::from_utf8(output.stdout).unwrap()
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        let _ended = self.process.kill();
        let _status = self.process.wait();
    }
}

#[test]
fn a_broker_reports_health_and_metrics() {
    let up = Up::start(26_160, &[]);
    assert_eq!(up.get("/healthz"), (200, "ok\n".to_owned()));
    assert_eq!(up.get("/readyz"), (200, "ok\n".to_owned()));
    let (_status, page) = up.get("/metrics");
    let stored = page
        .lines()
        .find(|line| line.starts_with("rocketmq_messages_in_total") && line.contains("topic=\"ringmq-up\""));
    assert!(
        stored.is_some_and(|line| line.ends_with(" 1") && line.contains("node_id=\"broker-a\"")),
        "{page}"
    );
    let sends = "rocketmq_rpc_latency_milliseconds_bucket";
    assert!(
        page.lines()
            .any(|line| line.starts_with(sends) && line.contains("send_message") && line.contains("le=\"0.2\""))
    );
    let (_status, one) = up.get("/metrics?name%5B%5D=rocketmq_topic_number");
    assert_eq!(one.lines().filter(|line| !line.starts_with('#')).count(), 1, "{one}");
}

#[test]
fn the_console_returns_mqadmin_output_and_accepts_only_same_origin_changes() {
    let up = Up::start(26_170, &[]);
    assert_eq!(up.get("/api/ask/topicList").1, up.mqadmin(&["topicList", "-o", "json"]));
    let (status, header, page) = up.request("GET /", "", "");
    assert!(status == 200 && page.contains("app.js") && header.contains("default-src 'none'"));

    let change = r#"{"topic":"made-here","clusterName":"DefaultCluster","writeQueueNums":3}"#;
    let path = "/api/do/updateTopic";
    for (status, header) in [
        (403, "Origin: http://evil.example.com\r\n"),
        (403, "Host: evil.example.com\r\n"),
        (403, "Sec-Fetch-Site: cross-site\r\n"),
        (403, "X-Forwarded-For: 203.0.113.1\r\n"),
    ] {
        assert_eq!(up.post(path, header, change).0, status, "{header}");
    }
    assert_eq!(
        up.request("POST /api/do/updateTopic", "Content-Type: text/plain\r\n", change)
            .0,
        403
    );
    assert!(!up.mqadmin(&["topicList"]).contains("made-here"));
    let (status, _header, output_text) =
        up.post(path, &format!("Origin: http://127.0.0.1:{}\r\n", up.http_port), change);
    assert_eq!(status, 200, "{output_text}");
    assert!(up.mqadmin(&["topicList"]).contains("made-here"));

    let (status, output_text) = up.get("/api/ask/topicStatus?topic=no-such-topic");
    assert!(status == 502 && output_text.contains("\"fix\""), "{output_text}");
    assert_eq!(up.get("/api/ask/exportMetadata?filePath=/tmp").0, 400);
}

#[test]
fn a_secured_cluster_requires_sign_in_and_enforces_permissions() {
    let up = Up::start(26_180, &["--secure"]);
    assert_eq!(up.get("/api/ask/clusterList").0, 401);
    let file = std::fs::read_to_string(up.folder.path().join("conf/tools.yml")).unwrap();
    let value = |name: &str| {
        let line = file.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        line.trim_start_matches(':').trim().trim_matches('"').to_owned()
    };
    let sign_in = |user: &str, password: &str| {
        let (status, header, output_text) = up.post(
            "/api/sign-in",
            "",
            &format!(r#"{{"accessKey":"{user}","secretKey":"{password}"}}"#),
        );
        let cookie = header
            .lines()
            .find_map(|line| line.strip_prefix("set-cookie: "))
            .map(str::to_owned);
        (
            status,
            cookie.and_then(|cookie| Some(cookie.split(';').next()?.to_owned())),
            output_text,
        )
    };
    let (operator, password) = (value("accessKey"), value("secretKey"));
    assert_eq!(sign_in(&operator, "guessed").0, 403);
    let (status, cookie, output_text) = sign_in(&operator, &password);
    assert_eq!(status, 200, "{output_text}");
    let with = |cookie: &str| format!("Cookie: {cookie}\r\n");
    let operator = with(&cookie.unwrap());
    let result = up.request("GET /api/ask/clusterList", &operator, "");
    assert!(result.0 == 200 && result.2.contains("broker-a"), "{result:?}");

    // A user without permissions can sign in, but cannot change anything.
    let ann = r#"{"clusterName":"DefaultCluster","topic":"by-ann"}"#;
    let made = Command::new(MQADMIN)
        .args([
            "createUser",
            "-c",
            "DefaultCluster",
            "-u",
            "ann",
            "-p",
            "ann-secret",
            "-n",
            &format!("127.0.0.1:{}", up.namesrv_port),
        ])
        .env("ROCKETMQ_HOME", up.folder.path())
        .output()
        .unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let deadline = Instant::now() + Duration::from_secs(10);
    let cookie = loop {
        let (status, cookie, output_text) = sign_in("ann", "ann-secret");
        if status == 200 {
            break cookie.unwrap();
        }
        assert!(Instant::now() < deadline, "{output_text}");
    };
    let refused = up.post("/api/do/updateTopic", &with(&cookie), ann);
    assert!(refused.0 == 502 && refused.2.contains("NO_PERMISSION"), "{refused:?}");
    let allowed = up.post("/api/do/updateTopic", &operator, ann);
    assert_eq!(allowed.0, 200, "{allowed:?}");
    assert!(!refused.2.contains("tools.yml"), "{refused:?}");

    // The broker rejects the first two rules, and mqadmin the third.
    for (subject, rule, cause) in [
        ("User:ann", r#""resources":"Topic: T""#, "invalid resource"),
        ("User:ann", r#""resources":"Topic:T","sourceIp":"""#, "are blank"),
        ("ann", r#""resources":"Topic:T""#, "invalid subject"),
    ] {
        let body = format!(
            r#"{{"clusterName":"DefaultCluster","subject":"{subject}","actions":"Pub","decision":"Deny",{rule}}}"#
        );
        let rejected = up.post("/api/do/createAcl", &operator, &body);
        assert!(rejected.0 == 502 && rejected.2.contains(cause), "{rejected:?}");
    }

    // A new password ends the user's sessions.
    let password = r#"{"clusterName":"DefaultCluster","username":"ann","password":"another-secret"}"#;
    let changed = up.post("/api/do/updateUser", &operator, password);
    assert_eq!(changed.0, 200, "{changed:?}");
    let deadline = Instant::now() + Duration::from_secs(60);
    while up.request("GET /api/ask/clusterList", &with(&cookie), "").0 != 401 {
        assert!(Instant::now() < deadline, "the session has not ended");
    }
    let session = up.request("GET /api/session", &with(&cookie), "").2;
    assert!(session.contains(r#""user":null"#), "{session}");

    up.post("/api/sign-out", &operator, "{}");
    assert_eq!(up.request("GET /api/ask/clusterList", &operator, "").0, 401);
}

#[test]
fn only_the_current_password_of_the_scraper_opens_the_metrics() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("scraper");
    let setting = format!("metricsPasswordFile={}", file.display());
    std::fs::write(folder.path().join("broker.conf"), setting).unwrap();
    let up = Up::start_in(folder, 26_130, &[]);
    let status = |encoded: &str| {
        let header = format!("Authorization: Basic {encoded}\r\n");
        up.request("GET /metrics", &header, "").0
    };
    // metrics:one, metrics:two, admin:one, and metrics without a password.
    let statuses = || ["bWV0cmljczpvbmU=", "bWV0cmljczp0d28=", "YWRtaW46b25l", "bWV0cmljczo="].map(status);
    assert_eq!(statuses(), [401; 4]);
    for (password, expected) in [
        ("one\n", [200, 401, 401, 401]),
        ("two", [401, 200, 401, 401]),
        ("", [401; 4]),
    ] {
        std::fs::write(&file, password).unwrap();
        assert_eq!(statuses(), expected, "{password}");
    }
    assert_eq!((up.get("/metrics").0, up.get("/readyz").0), (401, 200));
}
