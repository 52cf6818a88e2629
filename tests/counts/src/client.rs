//! A blocking remoting client that writes headers as Apache's Java client does. It does not use the `protocol` crate,
//! so the requests stay the same when that crate changes.

use base64::Engine as _;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
const READ_BYTES: usize = 64 << 10;
/// The bit of `flag` that marks a response.
const RESPONSE: i64 = 1;

/// A name and a password.
pub(crate) type User = (String, &'static str);

/// A request that has no opaque yet.
#[derive(Debug)]
pub struct Request {
    code: i32,
    fields: BTreeMap<&'static str, String>,
    body: Vec<u8>,
}

impl Request {
    #[must_use]
    pub fn new(code: i32, fields: &[(&'static str, &str)], body: Vec<u8>) -> Request {
        let fields = fields.iter().map(|&(name, value)| (name, value.to_owned())).collect();
        Request { code, fields, body }
    }

    fn sign(&mut self, (name, password): &User) {
        self.fields.insert("AccessKey", name.clone());
        let mut mac = Hmac::<sha1::Sha1>::new_from_slice(password.as_bytes()).expect("any key length is valid");
        self.fields.values().for_each(|value| mac.update(value.as_bytes()));
        let signature = mac.chain_update(&self.body).finalize().into_bytes();
        let signature = base64::engine::general_purpose::STANDARD.encode(signature);
        self.fields.insert("Signature", signature);
    }

    pub(crate) fn encode(&self, opaque: u32, out: &mut Vec<u8>) {
        let mut fields: Vec<_> = self.fields.iter().collect();
        fields.sort_by_cached_key(|(name, _value)| bucket_in_java(name));
        let fields: Vec<_> = fields
            .iter()
            .map(|(name, value)| format!("\"{name}\":{}", json!(value)))
            .collect();
        let header = format!(
            r#"{{"code":{},"extFields":{{{}}},"flag":0,"language":"JAVA","opaque":{opaque},"serializeTypeCurrentRPC":"JSON","version":513}}"#,
            self.code,
            fields.join(",")
        );
        out.extend(length(4 + header.len() + self.body.len()));
        out.extend(length(header.len()));
        out.extend(header.as_bytes());
        out.extend(&self.body);
    }
}

/// Java writes the fields in the order of a hash map with 32 buckets.
fn bucket_in_java(name: &str) -> u32 {
    let hash = name
        .bytes()
        .fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    (hash ^ hash >> 16) % 32
}

/// A length field of a frame or a batch.
#[must_use]
pub fn length(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("requests are small").to_be_bytes()
}

/// A response with its decoded header.
#[derive(Debug)]
pub struct Response {
    pub header: Value,
    pub body: Vec<u8>,
}

impl Response {
    pub fn field(&self, name: &str) -> io::Result<&str> {
        let value = self.header["extFields"][name].as_str();
        value.ok_or_else(|| io::Error::other(format!("a response has no field {name}: {}", self.header)))
    }

    /// Fails unless the response reports success.
    pub fn checked(self) -> io::Result<Response> {
        if self.header["code"] != 0 {
            return Err(io::Error::other(format!("a request failed: {}", self.header)));
        }
        Ok(self)
    }
}

/// One connection. Its requests have consecutive opaques.
#[derive(Debug)]
pub struct Client {
    stream: BufReader<TcpStream>,
    user: Option<User>,
    opaque: u32,
}

impl Client {
    pub fn connect(address: SocketAddr, user: Option<User>) -> io::Result<Client> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        Ok(Client {
            stream: BufReader::with_capacity(READ_BYTES, stream),
            user,
            opaque: 100_000,
        })
    }

    /// Sends the requests in one write, and returns their responses in the order of arrival. Fails unless all succeed.
    pub fn call(&mut self, requests: impl IntoIterator<Item = Request>) -> io::Result<Vec<Response>> {
        let first = self.opaque;
        self.submit(requests)?;
        (first..self.opaque).map(|_opaque| self.receive()).collect()
    }

    /// Sends the requests in one write, without waiting for their responses.
    pub fn submit(&mut self, requests: impl IntoIterator<Item = Request>) -> io::Result<()> {
        let mut bytes = Vec::new();
        for mut request in requests {
            if let Some(user) = &self.user {
                request.sign(user);
            }
            request.encode(self.opaque, &mut bytes);
            self.opaque += 1;
        }
        self.write(&bytes)
    }

    pub(crate) fn write(&mut self, frames: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(frames)
    }

    /// Returns the next response. Fails unless it reports success.
    pub(crate) fn receive(&mut self) -> io::Result<Response> {
        self.receive_unchecked()?.checked()
    }

    /// The opaque of the next request.
    #[must_use]
    pub fn next_opaque(&self) -> u32 {
        self.opaque
    }

    /// Whether a part of the next response has already been read.
    #[must_use]
    pub fn has_input(&self) -> bool {
        !self.stream.buffer().is_empty()
    }

    /// Returns the next response, whatever its code.
    pub fn receive_unchecked(&mut self) -> io::Result<Response> {
        loop {
            let (frame_length, header_length) = (self.read_length()?, self.read_length()?);
            let mut rest = vec![0; frame_length.saturating_sub(4)];
            self.stream.read_exact(&mut rest)?;
            let header: Value = serde_json::from_slice(rest.get(..header_length).unwrap_or_default())?;
            // The broker also sends requests, such as the notice that a consumer has joined.
            if header["flag"].as_i64().is_some_and(|flag| flag & RESPONSE == 0) {
                continue;
            }
            let body = rest.split_off(header_length);
            return Ok(Response { header, body });
        }
    }

    fn read_length(&mut self) -> io::Result<usize> {
        let mut bytes = [0; 4];
        self.stream.read_exact(&mut bytes)?;
        usize::try_from(u32::from_be_bytes(bytes)).map_err(io::Error::other)
    }
}
