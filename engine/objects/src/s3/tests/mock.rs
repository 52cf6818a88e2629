//! A loopback server with the bucket `history`, which behaves like Amazon S3, Alibaba OSS or Tencent COS. It checks which
//! headers are signed, but not the signature. As a proxy, it serves whole URLs itself and refuses tunnels.
//!
//! The behavior of OSS follows these pages of its manual: "PutObject", "Compatibility with Amazon S3", "HTTP 403 errors",
//! "HTTP status code 409" and "Use HTTP Range requests to get OSS resources in segments". Its response to `If-None-Match`
//! follows reports of its users. COS has only its own header, as in Apache OpenDAL's client for it.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

const PAGE_SIZE: usize = 100;
const PIECE_SIZE: usize = 16 << 10;

#[derive(Clone)]
pub(crate) struct Mock {
    pub(crate) port: u16,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) is_oss: bool,
    pub(crate) is_cos: bool,
    /// OSS itself needs it. A test of a process has no host name for the mock.
    pub(crate) needs_virtual_host: bool,
    /// On OSS, this is the effect of versioning.
    pub(crate) overwrites: bool,
    /// A method, and the status and the code of its responses.
    pub(crate) rejection: Option<(&'static str, u16, &'static str)>,
    /// The time that each 16 KiB of a body take, after the first.
    pub(crate) piece_time: Duration,
    pub(crate) objects: BTreeMap<String, Vec<u8>>,
    pub(crate) requests: usize,
    /// The method, the host and the `Proxy-Authorization` of the last request that was meant for a proxy.
    pub(crate) proxied: Option<String>,
}

type Headers = BTreeMap<String, String>;
/// The status, further header lines and the body.
type Response = (u16, String, Vec<u8>);

impl Mock {
    pub(crate) fn start(state: State) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock = Mock {
            port: listener.local_addr().unwrap().port(),
            state: Arc::new(Mutex::new(state)),
        };
        let server = mock.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                stream.set_nodelay(true).unwrap();
                let (server, mut stream) = (server.clone(), BufReader::new(stream));
                std::thread::spawn(move || while server.serve(&mut stream).is_ok() {});
            }
        });
        mock
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn serve(&self, stream: &mut BufReader<TcpStream>) -> io::Result<()> {
        let mut lines = stream.lines().map_while(Result::ok);
        let first = lines.next().ok_or(io::ErrorKind::UnexpectedEof)?;
        let header = |line: String| {
            line.split_once(": ")
                .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
        };
        let headers: Headers = lines.map_while(header).collect();
        let mut body = vec![0; headers.get("content-length").map_or(0, |size| size.parse().unwrap())];
        self.transfer(&mut body, |piece| stream.read_exact(piece))?;
        let words: Vec<&str> = first.split(' ').collect();
        let (status, more, mut body) = self.state().respond(words[0], words[1], &headers, body);
        let head = format!(
            "HTTP/1.1 {status} \r\nContent-Length: {}\r\nETag: \"1\"\r\n{more}\r\n",
            body.len()
        );
        stream.get_mut().write_all(head.as_bytes())?;
        if words[0] == "HEAD" {
            return Ok(());
        }
        self.transfer(&mut body, |piece| stream.get_mut().write_all(piece))
    }

    fn transfer(&self, body: &mut [u8], mut copy: impl FnMut(&mut [u8]) -> io::Result<()>) -> io::Result<()> {
        let mut pause = Duration::ZERO;
        body.chunks_mut(PIECE_SIZE).try_for_each(|piece| {
            std::thread::sleep(pause);
            pause = self.state().piece_time;
            copy(piece)
        })
    }
}

impl State {
    fn respond(&mut self, method: &str, target: &str, headers: &Headers, body: Vec<u8>) -> Response {
        self.requests += 1;
        let path = target
            .strip_prefix("http://")
            .and_then(|rest| rest.get(rest.find('/')?..));
        if path.is_some() || method == "CONNECT" {
            let authorization = headers.get("proxy-authorization").map_or("", String::as_str);
            self.proxied = Some(format!("{method} {} {authorization}", headers["host"]));
        }
        if method == "CONNECT" {
            return error(407, "");
        }
        let target = path.unwrap_or(target).replace("%2F", "/");
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let key = match path.strip_prefix("/history") {
            _ if headers["host"].starts_with("history.") => path,
            _ if self.needs_virtual_host => return error(403, "SecondLevelDomainForbidden"),
            Some(key) => key,
            None => return error(404, "NoSuchBucket"),
        };
        let signed = headers["authorization"].split_once("SignedHeaders=").unwrap().1;
        let signed: Vec<&str> = signed.split(',').next().unwrap().split(';').collect();
        let is_unsigned = |name: &String| name.starts_with("x-") && !signed.contains(&name.as_str());
        if signed.iter().any(|name| !headers.contains_key(*name)) || headers.keys().any(is_unsigned) {
            return error(403, "SignatureDoesNotMatch");
        }
        match (method, key.trim_start_matches('/'), self.rejection) {
            (_, _, Some((rejected, status, code))) if rejected == method => error(status, code),
            ("GET", "", _) => self.list(query),
            ("GET" | "HEAD", key, _) => self.get(key, headers),
            ("PUT", key, _) => self.put(key, headers, body),
            ("DELETE", key, _) => {
                self.objects.remove(key);
                (204, String::new(), Vec::new())
            }
            _ => error(405, "MethodNotAllowed"),
        }
    }

    fn put(&mut self, key: &str, headers: &Headers, body: Vec<u8>) -> Response {
        let has = |name: &str, value: &str| headers.get(name).is_some_and(|sent| sent == value);
        let is_protected = self.objects.contains_key(key) && !self.overwrites;
        let more = match self.is_oss {
            true if has("if-none-match", "*") => return error(400, "NotImplemented"),
            true if is_protected && has("x-oss-forbid-overwrite", "true") => return error(409, "FileAlreadyExists"),
            false if self.is_cos && is_protected && has("x-cos-forbid-overwrite", "true") => {
                return error(409, "FileAlreadyExists");
            }
            false if !self.is_cos && is_protected && has("if-none-match", "*") => {
                return error(412, "PreconditionFailed");
            }
            true if self.overwrites => format!("x-oss-version-id: {}\r\n", self.requests),
            _ => String::new(),
        };
        self.objects.insert(key.to_owned(), body);
        (200, more, Vec::new())
    }

    fn get(&self, key: &str, headers: &Headers) -> Response {
        let Some(bytes) = self.objects.get(key) else {
            return error(404, "NoSuchKey");
        };
        let range = headers
            .get("range")
            .and_then(|range| range.strip_prefix("bytes=")?.split_once('-'));
        let range = range.map(|(first, last)| [first, last].map(|at| at.parse::<usize>().unwrap()));
        match range.filter(|[_, last]| !self.is_oss || *last < bytes.len()) {
            None => (200, String::new(), bytes.clone()),
            Some([first, _]) if first >= bytes.len() => error(416, "InvalidRange"),
            Some([first, last]) => {
                let last = last.min(bytes.len() - 1);
                let more = format!("Content-Range: bytes {first}-{last}/{}\r\n", bytes.len());
                (206, more, bytes[first..=last].to_vec())
            }
        }
    }

    fn list(&self, query: &str) -> Response {
        let value = |name| query.split('&').find_map(|pair| pair.strip_prefix(name)).unwrap_or("");
        let (prefix, after) = (value("prefix="), value("continuation-token="));
        let is_listed = |key: &str| key > after && key.strip_prefix(prefix).is_some_and(|name| !name.contains('/'));
        let found: Vec<_> = self.objects.iter().filter(|(key, _)| is_listed(key)).collect();
        let mut text = format!(
            "<ListBucketResult><IsTruncated>{}</IsTruncated>",
            found.len() > PAGE_SIZE
        );
        if found.len() > PAGE_SIZE {
            text += &format!(
                "<NextContinuationToken>{}</NextContinuationToken>",
                found[PAGE_SIZE - 1].0
            );
        }
        for (key, bytes) in found.iter().take(PAGE_SIZE) {
            text += &format!("<Contents><Key>{key}</Key><Size>{}</Size>", bytes.len());
            text += "<LastModified>2026-01-01T00:00:00.000Z</LastModified></Contents>";
        }
        (200, String::new(), (text + "</ListBucketResult>").into())
    }
}

fn error(status: u16, code: &str) -> Response {
    (
        status,
        String::new(),
        format!("<Error>\n<Code>{code}</Code>\n</Error>").into(),
    )
}
