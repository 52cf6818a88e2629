//! Sends many variants of a request, pipelined over several connections.
//!
//! In the fields and the body of a [`Step`]:
//!
//! - `#` is the number of the request.
//! - `<3,a^>` is `a0,a1,a2`. The character after the count is the separator, and `_` is none.
//! - `[[name]]` is a header field of the earlier response with the same number. `physical` and `at` are the physical
//!   offset and the queue offset of its message, and `id` is the ID with that physical offset.

use crate::world::{ADDRESS, LIMIT, World};
use bytes::BytesMut;
use protocol::frame::{Frame, Serialize, split_frame};
use protocol::header_writer::HeaderWriter;
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::TcpStream;
use runtime::task::JoinHandle;
use std::cell::RefCell;
use std::io::{ErrorKind, IoSlice};
use std::rc::Rc;

const CONNECTIONS: usize = 4;

#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) code: RequestCode,
    /// `name=value` words, with `~` for a space. The first value of a name applies.
    pub(super) fields: [&'static str; 2],
    pub(super) body: &'static str,
    pub(super) count: usize,
    /// The code of a request that was served, and a part of its remark.
    pub(super) served: (ResponseCode, &'static str),
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = format!("{} {}", self.fields[0], self.body);
        write!(
            f,
            "{} x {} {:.70}",
            self.count,
            self.code,
            text.trim().escape_debug().to_string()
        )
    }
}

pub(super) fn expand(template: &str, number: usize, earlier: Option<&Frame>) -> String {
    let mut text = template.replace('#', &number.to_string());
    while let Some((start, rest)) = text.split_once("[[") {
        let (name, end) = rest.split_once("]]").unwrap();
        text = [start, &variable(earlier.unwrap(), name).unwrap_or_default(), end].concat();
    }
    while let Some((start, rest)) = text.rsplit_once('<') {
        let (list, end) = rest.split_once('>').unwrap();
        let (count, list) = list.split_at(list.find(|letter: char| !letter.is_ascii_digit()).unwrap());
        let (separator, item) = list.split_at(1);
        let count = count.parse().unwrap();
        let list = match separator {
            "_" => item.repeat(count),
            _ => Vec::from_iter((0..count).map(|index| item.replace('^', &index.to_string()))).join(separator),
        };
        text = [start, &list, end].concat();
    }
    text
}

fn variable(response: &Frame, name: &str) -> Option<String> {
    let field = |name| Some(response.ext().get(name)?.to_cow().into_owned());
    let record = Records::new(response.body()).flatten().next();
    let physical = || match &record {
        Some(record) => Some(record.physical_offset.to_wire()),
        None => i64::from_str_radix(&field("msgId")?[16..], 16).ok(),
    };
    match name {
        "physical" => Some(physical()?.to_string()),
        "id" => Some(format!("0A00000100002A9F{:016X}", physical()?)),
        "at" => Some(record?.queue_offset.0.to_string()),
        _ => field(name),
    }
}

impl Step {
    fn encode(&self, number: usize, earlier: &[Frame], out: &mut BytesMut) {
        let expand = |template| expand(template, number, earlier.get(number % earlier.len().max(1)));
        let body = match self.code {
            RequestCode::SEND_BATCH_MESSAGE => batch(self.body.parse().unwrap()),
            _ => expand(self.body).into_bytes(),
        };
        let mut header = HeaderWriter::request(out, Serialize::Binary, self.code, number.try_into().unwrap(), 0);
        let mut names = Vec::new();
        let words = self.fields.iter().flat_map(|fields| fields.split(' '));
        for (name, value) in words.filter_map(|word| word.split_once('=')) {
            if !names.contains(&name) {
                names.push(name);
                header.put(name, &expand(value).replace('~', " "));
            }
        }
        header.finish(body.len()).unwrap();
        out.extend_from_slice(&body);
    }
}

/// A batch of messages with one byte each.
fn batch(count: usize) -> Vec<u8> {
    [&23_u32.to_be_bytes()[..], &[0; 12], &1_u32.to_be_bytes(), b"x\0\0"]
        .concat()
        .repeat(count)
}

/// Runs the steps one after another, and returns the responses to the last one.
pub(super) fn prepare(world: &World, steps: &[Step], earlier: Vec<Frame>) -> Vec<Frame> {
    steps.iter().fold(earlier, |earlier, step| {
        let clients = Clients::start(world, step, &earlier);
        clients.wait(world);
        assert_eq!(clients.problem(), None, "{step}");
        clients.leave(world)
    })
}

/// The connections of a step. They respond to every request of the broker with success.
pub(super) struct Clients {
    step: Step,
    responses: Rc<RefCell<Vec<Frame>>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Clients {
    pub(super) fn start(world: &World, step: &Step, earlier: &[Frame]) -> Clients {
        let responses = Rc::new(RefCell::new(Vec::new()));
        let connect = |first| {
            let mut requests = BytesMut::new();
            for number in (first..step.count).step_by(CONNECTIONS) {
                step.encode(number, earlier, &mut requests);
            }
            world
                .simulation
                .spawn(world.client, converse(requests, Rc::clone(&responses)))
        };
        let tasks = (0..CONNECTIONS.min(step.count)).map(connect).collect();
        Clients {
            step: *step,
            responses,
            tasks,
        }
    }

    pub(super) fn have_finished(&self) -> bool {
        self.responses.borrow().len() == self.step.count
    }

    pub(super) fn wait(&self, world: &World) {
        let finished = world.simulation.run_until(|| self.have_finished(), 10 * LIMIT);
        assert!(finished.is_ok(), "{}", self.step);
    }

    /// Some requests must have been served, and the others refused for overload.
    pub(super) fn problem(&self) -> Option<String> {
        let (responses, (code, remark)) = (self.responses.borrow(), self.step.served);
        let is_served = |one: &&Frame| one.response_code() == code && one.remark().unwrap_or_default().contains(remark);
        let refusals = [
            ResponseCode::SYSTEM_BUSY,
            ResponseCode::POLLING_FULL,
            ResponseCode::LMQ_QUOTA_EXCEEDED,
        ];
        let is_wrong = |one: &&Frame| !is_served(one) && !refusals.contains(&one.response_code());
        let unserved = responses
            .first()
            .filter(|_first| !responses.iter().any(|one| is_served(&one)));
        let wrong = responses.iter().find(is_wrong).or(unserved)?;
        Some(format!(
            "got {:?}: {:.200}",
            wrong.response_code(),
            wrong.remark().unwrap_or_default()
        ))
    }

    /// Disconnects, and returns the responses in the order of their requests.
    pub(super) fn leave(self, world: &World) -> Vec<Frame> {
        let mut responses = self.responses.take();
        responses.sort_by_key(Frame::opaque);
        drop(self);
        world.simulation.run_for(std::time::Duration::from_millis(20));
        responses
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

async fn converse(mut output: BytesMut, responses: Rc<RefCell<Vec<Frame>>>) {
    let stream = TcpStream::connect(ADDRESS.parse().unwrap()).await.unwrap();
    let mut input = BytesMut::new();
    loop {
        while !output.is_empty() {
            match stream.try_write(&[IoSlice::new(&output)]) {
                Ok(count) => drop(output.split_to(count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => panic!("the broker closed a connection: {error}"),
            }
        }
        input.reserve(64 << 10);
        if output.is_empty() {
            assert!(
                stream.read(&mut input).await.unwrap() > 0,
                "the broker closed a connection"
            );
        } else {
            drop(runtime::sync::race(stream.read(&mut input), stream.writable()).await);
        }
        while let Some(frame) = split_frame(&mut input).unwrap() {
            if frame.is_response() {
                responses.borrow_mut().push(frame);
            } else if !frame.is_oneway() {
                let header =
                    HeaderWriter::response(&mut output, frame.serialize(), ResponseCode::SUCCESS, frame.opaque());
                header.finish(2).unwrap();
                output.extend_from_slice(b"{}");
            }
        }
    }
}
