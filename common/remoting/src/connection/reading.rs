//! Splits the bytes of a connection into frames.
//!
//! The read buffer adapts to the size of the reads. A larger frame gets its own buffer once its first part has arrived
//! ([`super::large_frames`]).

use super::large_frames::LargeFrame;
use super::{CloseReason, Connection, Handler};
use crate::balancers::Opening;
use crate::sniff::other_protocol;
use bytes::BytesMut;
use protocol::frame::{FRAME_LENGTH_MAX, Frame, frame_size_within, split_frame_within};
use runtime::sync::{Either, race};
use std::future::Future;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

/// Size of the first read, and the buffer size of an idle connection, in bytes.
const READ_MIN: usize = 512;
/// Maximum size of one read, in bytes. A larger frame is a [`LargeFrame`].
const READ_MAX: usize = 64 * 1024;
/// Replaces [`READ_MAX`] while a connection has no reservation for its buffer.
const UNRESERVED_READ_MAX: usize = 4 * 1024;
/// A large frame reserves its memory once this many of its bytes have arrived.
const LARGE_START: usize = 2 * 1024;

/// The outcome of waiting for input.
enum Arrived {
    Bytes(usize),
    Release,
    Closed,
}

/// Reads an accepted connection until its client and its protocol are known. The sweeper limits the time.
pub(super) async fn open(connection: &Connection) -> Result<Opening, CloseReason> {
    let opened = async {
        let mut opening = connection
            .limits
            .balancers
            .open(&connection.stream, connection.peer())
            .await?;
        connection.peer.set(opening.client);
        connection.frontend.set(opening.frontend);
        opening.await_protocol(&connection.stream).await?;
        Ok(opening)
    };
    match race(wait_while(connection, |_open| true), Box::pin(opened)).await {
        Either::First(()) => Err(CloseReason::Ours("closed during a read")),
        Either::Second(opened) => opened,
    }
}

/// Dispatches frames until the connection closes. `buffer` holds the bytes that [`open`] has read.
pub(super) async fn read_frames(
    connection: &Rc<Connection>,
    handler: &dyn Handler,
    mut buffer: BytesMut,
) -> Result<(), CloseReason> {
    let mut unprocessed = buffer.len();
    let mut room = READ_MIN;
    let length_max = connection.limits.frame_length_max;
    // The length of an oversized frame would look like another protocol.
    let mut first = length_max <= FRAME_LENGTH_MAX;
    let mut memory = connection.limits.memory.read_buffers.reservation();
    loop {
        let size = frame_size_within(&buffer, length_max).map_err(CloseReason::Malformed)?;
        let is_small = size.map_or(room <= UNRESERVED_READ_MAX, |size| {
            size > READ_MAX || size.max(room) <= UNRESERVED_READ_MAX
        });
        // The buffer also holds the start of a frame from the previous read.
        let is_reserved = memory.bytes() > 0 || (!is_small && memory.try_grow_to(2 * READ_MAX));
        let read_max = if is_reserved { READ_MAX } else { UNRESERVED_READ_MAX };
        room = room.min(read_max);
        let large = size.filter(|size| *size > read_max && (LARGE_START..*size).contains(&buffer.len()));
        if let Some(size) = large {
            Box::pin(receive_large(connection, &mut buffer, size)).await?;
            // The next frame is probably large too, and its start is copied.
            (unprocessed, room, first) = (buffer.len(), UNRESERVED_READ_MAX, false);
            if buffer.is_empty() {
                continue;
            }
        } else {
            reserve(&mut buffer, size, room, read_max);
        }
        let space = buffer.capacity() - buffer.len();
        let input = match std::mem::take(&mut unprocessed) {
            0 => arrival(connection, &mut buffer).await,
            count => Ok(Arrived::Bytes(count)),
        };
        let count = match input {
            Ok(Arrived::Bytes(count)) => count,
            Ok(Arrived::Closed) => return Ok(()),
            Ok(Arrived::Release) => {
                room = READ_MIN;
                if buffer.is_empty() {
                    buffer = BytesMut::new();
                    memory.shrink_to(0);
                }
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        if count == 0 {
            return Err(CloseReason::Peer);
        }
        connection.active_at.set(connection.tick());
        connection.released.set(false);
        if first && let Some(other) = other_protocol(&buffer) {
            return Err(CloseReason::OtherProtocol(other));
        }
        first = false;
        if !take_frames(connection, handler, &mut buffer).await? {
            return Ok(());
        }
        if large.is_some() {
            connection.frame_memory.take();
            // Even an empty rest would keep the frame allocated.
            buffer = moved(&buffer, room);
        } else {
            room = next_room(room, count);
        }
        if count == space || large.is_some() {
            // More input may be ready. Yield, so that one fast peer cannot starve the others on this core.
            runtime::yield_now().await;
        }
    }
}

/// Completes the frame at the start of `buffer`, or removes it if it is refused.
async fn receive_large(connection: &Rc<Connection>, buffer: &mut BytesMut, size: usize) -> Result<(), CloseReason> {
    connection.receiving.set(size);
    let frame = LargeFrame {
        connection,
        buffer,
        size,
    };
    let Either::Second(memory) = race(wait_while(connection, |_open| true), frame.receive()).await else {
        return Err(CloseReason::Ours("closed during a read"));
    };
    connection.receiving.set(0);
    connection.frame_memory.replace(memory?.map(Arc::new));
    Ok(())
}

/// Copies the buffer into a new one with `room` to spare.
fn moved(buffer: &BytesMut, room: usize) -> BytesMut {
    let mut moved = BytesMut::with_capacity(buffer.len() + room);
    moved.extend_from_slice(buffer);
    moved
}

/// Dispatches every complete frame in `buffer`. Returns false if the connection was closed meanwhile.
async fn take_frames(
    connection: &Rc<Connection>,
    handler: &dyn Handler,
    buffer: &mut BytesMut,
) -> Result<bool, CloseReason> {
    connection.update_in_flight_max();
    loop {
        // Another pause can be requested during this one.
        while let Some(resumption) = connection.resumption.take() {
            race(wait_while(connection, |_open| true), resumption).await;
        }
        if must_pause(connection) {
            wait_while(connection, must_pause).await;
        }
        if connection.is_closed() {
            return Ok(false);
        }
        match take_frame(connection, handler, buffer)? {
            Taken::Nothing => return Ok(true),
            Taken::Handled => {}
            Taken::Deferred(request) => {
                wait_while(connection, is_slow).await;
                if connection.is_closed() {
                    return Ok(false);
                }
                serve(connection, handler, *request);
            }
        }
    }
}

enum Taken {
    /// The buffer has no complete frame.
    Nothing,
    Handled,
    /// A request that must wait for output to drain.
    Deferred(Box<Frame>),
}

/// Not async, because every frame would then be copied into the future and out again.
#[inline(always)]
fn take_frame(connection: &Rc<Connection>, handler: &dyn Handler, buffer: &mut BytesMut) -> Result<Taken, CloseReason> {
    match split_frame_within(buffer, connection.limits.frame_length_max) {
        Err(error) => return Err(CloseReason::Malformed(error)),
        Ok(None) => return Ok(Taken::Nothing),
        Ok(Some(response)) if response.is_response() => {
            let unmatched = connection.pending.borrow_mut().complete(response);
            if let Some(response) = unmatched {
                handler.on_answer(connection, response);
            }
        }
        // Only requests wait for output to drain. If responses did too, two peers could deadlock.
        Ok(Some(request)) if connection.is_output_backlogged() => return Ok(Taken::Deferred(Box::new(request))),
        Ok(Some(request)) => serve(connection, handler, request),
    }
    Ok(Taken::Handled)
}

#[inline(always)]
fn serve(connection: &Rc<Connection>, handler: &dyn Handler, request: Frame) {
    if !connection.limits.signed {
        connection.recognize();
    }
    if !request.is_oneway() {
        connection.in_flight.set(connection.in_flight.get() + 1);
    }
    let _serving = request.request_code().name().map(runtime::stalls::serving);
    handler.on_request(connection, request);
}

fn must_pause(connection: &Connection) -> bool {
    connection.is_full() || connection.closing.borrow().is_some()
}

/// Whether reading must pause until the peer reads its queued responses. If so, the writer wakes the reader afterwards.
fn is_slow(connection: &Connection) -> bool {
    let slow = connection.is_output_backlogged();
    connection.paused.set(slow);
    slow
}

/// Waits while the condition is true and the connection is open.
async fn wait_while(connection: &Connection, holds: fn(&Connection) -> bool) {
    std::future::poll_fn(|cx: &mut Context<'_>| {
        if connection.is_closed() || !holds(connection) {
            return Poll::Ready(());
        }
        connection.reader.listen(cx.waker());
        Poll::Pending
    })
    .await;
}

async fn arrival(connection: &Connection, buffer: &mut BytesMut) -> io::Result<Arrived> {
    let mut read = pin!(connection.stream.read(buffer));
    std::future::poll_fn(|cx: &mut Context<'_>| {
        if connection.is_closed() {
            return Poll::Ready(Ok(Arrived::Closed));
        }
        if connection.release.replace(false) {
            return Poll::Ready(Ok(Arrived::Release));
        }
        match read.as_mut().poll(cx) {
            Poll::Ready(done) => Poll::Ready(done.map(Arrived::Bytes)),
            Poll::Pending => {
                connection.reader.listen(cx.waker());
                Poll::Pending
            }
        }
    })
    .await
}

/// Reserves buffer space for the next read. For an incomplete frame of `size` bytes, the buffer at most doubles per
/// read, so memory use depends on the bytes actually received rather than the declared frame length.
fn reserve(buffer: &mut BytesMut, size: Option<usize>, room: usize, read_max: usize) {
    if buffer.is_empty() {
        // Unless a frame still uses the memory, reuse it from the start, which is in the CPU cache.
        let _reclaimed = buffer.try_reclaim(buffer.capacity() + 1);
    }
    let missing = size.map_or(0, |size| size.saturating_sub(buffer.len()));
    let wanted = missing.min(buffer.len()).max(room);
    let space = buffer.capacity() - buffer.len();
    if space >= wanted {
        return;
    }
    // Reserve space for several frames, so that retained frames do not force an allocation on each read.
    let spare = if buffer.is_empty() {
        room.saturating_mul(4).min(read_max.max(2 * UNRESERVED_READ_MAX))
    } else {
        wanted
    };
    buffer.reserve(spare.max(wanted));
}

/// Size of the next read: grows after a full read, shrinks after a small one.
fn next_room(room: usize, count: usize) -> usize {
    if count >= room {
        room.saturating_mul(2).min(READ_MAX)
    } else if count < room / 8 {
        (room / 2).max(READ_MIN)
    } else {
        room
    }
}
