//! Standard output and standard error of a server, written by background threads so that a stalled reader never blocks
//! a core.
//!
//! Each stream has a bounded queue. Lines that do not fit, or that the stream rejects, are dropped and counted. Queued
//! lines are flushed when the process exits or panics, for at most [`FLUSH_LIMIT`]. Until [`start`] is called, writes
//! are synchronous. [`copy_to_files`] adds a third queue, so that a stalled disk and a stalled reader are independent.

mod log_file;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Capacity of each queue: several thousand log lines.
const QUEUE_BYTES_MAX: usize = 2 << 20;
/// How long an exit or a panic waits for a stalled reader.
pub const FLUSH_LIMIT: Duration = Duration::from_secs(2);
/// Write retry interval when an output stream is full and the parent process has made it non-blocking.
const FULL_PAUSE: Duration = Duration::from_millis(10);

static STARTED: AtomicBool = AtomicBool::new(false);
static STDOUT: Queue = Queue::new(QUEUE_BYTES_MAX);
static STDERR: Queue = Queue::new(QUEUE_BYTES_MAX);
static HAS_FILES: AtomicBool = AtomicBool::new(false);
static FILES: Queue = Queue::new(QUEUE_BYTES_MAX);

/// Starts the writer threads and installs the exit and panic hooks. Later calls do nothing.
///
/// # Errors
/// When a thread cannot be started; writes then stay synchronous.
pub fn start() -> io::Result<()> {
    if STARTED.load(Ordering::Acquire) {
        return Ok(());
    }
    std::thread::Builder::new().name("stderr".to_owned()).spawn(|| {
        loop {
            if let Some(lines) = STDERR.write_next(|line| write_all(io::stderr().as_fd(), line)) {
                tracing::warn!(lines, "dropped log lines: standard error was not being read");
            }
        }
    })?;
    std::thread::Builder::new().name("stdout".to_owned()).spawn(|| {
        loop {
            STDOUT.write_next(|line| {
                // Scripts wait for the boot line and then read the log lines that preceded it.
                STDERR.flush(FLUSH_LIMIT / 4);
                FILES.flush(FLUSH_LIMIT / 4);
                write_all(io::stdout().as_fd(), line)
            });
        }
    })?;
    flush_at_exit();
    std::panic::set_hook(Box::new(report_panic));
    STARTED.store(true, Ordering::Release);
    Ok(())
}

/// Also appends both streams to each of `paths` from now on. Call it at most once, after [`start`].
///
/// # Errors
/// The writer thread cannot be started.
pub fn copy_to_files(paths: Vec<PathBuf>) -> io::Result<()> {
    if paths.is_empty() {
        return Ok(());
    }
    let mut has_failed = false;
    let mut append = move |line: &[u8]| {
        for path in &paths {
            if let Err(error) = log_file::append(path, line, log_file::BYTES_MAX)
                && !std::mem::replace(&mut has_failed, true)
            {
                tracing::warn!(path = %path.display(), %error, "failed to write the log file; standard error has the whole log");
            }
        }
        Ok(())
    };
    std::thread::Builder::new()
        .name("log-files".to_owned())
        .spawn(move || {
            loop {
                if let Some(lines) = FILES.write_next(&mut append) {
                    tracing::warn!(
                        lines,
                        "failed to write the log file in time; standard error has the whole log"
                    );
                }
            }
        })?;
    HAS_FILES.store(true, Ordering::Release);
    Ok(())
}

/// The levels of syslog(3).
#[derive(Clone, Copy, Debug)]
pub enum Priority {
    Error = 3,
    Warning = 4,
    Info = 6,
}

/// Writes `text` to standard output.
pub fn print(text: &str) {
    copy_line(text.as_bytes());
    write(&STDOUT, io::stdout().as_fd(), text.as_bytes());
}

/// Writes `text` to standard error.
pub fn print_error(text: &str) {
    log(Priority::Error, text);
}

/// Writes whole lines to standard error.
pub fn log(priority: Priority, text: &str) {
    copy_line(text.as_bytes());
    write(&STDERR, io::stderr().as_fd(), with_priority(priority, text).as_bytes());
}

/// Adds the prefix of sd-daemon(3) to each line, if standard error is systemd's journal.
fn with_priority(priority: Priority, text: &str) -> Cow<'_, str> {
    // A script that redirects the output still passes the variable on.
    static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
        let stream = rustix::fs::fstat(io::stderr()).map(|stream| format!("{}:{}", stream.st_dev, stream.st_ino));
        stream.is_ok_and(|stream| std::env::var("JOURNAL_STREAM") == Ok(stream))
    });
    if !*IS_JOURNAL {
        return text.into();
    }
    let prefix = format!("<{}>", priority as u8);
    text.split_inclusive('\n')
        .flat_map(|line| [&prefix, line])
        .collect::<String>()
        .into()
}

/// Log lines dropped since the process started.
#[must_use]
pub fn dropped_log_lines() -> u64 {
    STDERR.dropped.load(Ordering::Relaxed)
}

fn copy_line(line: &[u8]) {
    if HAS_FILES.load(Ordering::Acquire) {
        FILES.push(line);
    }
}

fn write(queue: &Queue, stream: BorrowedFd<'_>, line: &[u8]) {
    if STARTED.load(Ordering::Acquire) {
        queue.push(line);
    } else if write_all(stream, line).is_err() {
        queue.count_dropped(&mut queue.lock());
    }
}

/// Writes directly to the file descriptor. Bypasses the standard library's stream locks, because a blocked write would
/// hold the lock and stall other threads.
fn write_all(stream: BorrowedFd<'_>, mut bytes: &[u8]) -> io::Result<()> {
    use rustix::io::Errno;
    while !bytes.is_empty() {
        match rustix::io::write(stream, bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => bytes = &bytes[written..],
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => std::thread::sleep(FULL_PAUSE),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

#[expect(
    unsafe_code,
    reason = "only atexit(3) runs both when main returns and on process::exit"
)]
fn flush_at_exit() {
    extern "C" fn flush() {
        STDERR.flush(FLUSH_LIMIT);
        STDOUT.flush(FLUSH_LIMIT);
        FILES.flush(FLUSH_LIMIT / 4);
    }
    // SAFETY: `flush` lives as long as the process and uses only statics that are never dropped.
    unsafe { libc::atexit(flush) };
}

/// Replaces the default panic hook, which would block on a stalled stream and print ahead of the queued log lines that
/// explain the panic.
fn report_panic(panic: &std::panic::PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let mut report = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        report.push_str(&format!("stack backtrace:\n{backtrace}"));
    }
    copy_line(report.as_bytes());
    STDERR.enqueue(
        &mut STDERR.lock(),
        with_priority(Priority::Error, &report).into_owned().into_bytes(),
    );
    STDERR.flush(FLUSH_LIMIT);
    FILES.flush(FLUSH_LIMIT / 4);
}

struct Queue {
    capacity: usize,
    state: Mutex<State>,
    queued: Condvar,
    written: Condvar,
    dropped: AtomicU64,
}

struct State {
    lines: VecDeque<Vec<u8>>,
    /// Total size of `lines` plus the line being written.
    bytes: usize,
    /// Total number of lines queued, and of lines processed by the writer thread.
    pushed: u64,
    finished: u64,
    /// Lines dropped since the last report.
    unreported: u64,
}

impl Queue {
    const fn new(capacity: usize) -> Queue {
        Queue {
            capacity,
            state: Mutex::new(State {
                lines: VecDeque::new(),
                bytes: 0,
                pushed: 0,
                finished: 0,
                unreported: 0,
            }),
            queued: Condvar::new(),
            written: Condvar::new(),
            dropped: AtomicU64::new(0),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, line: &[u8]) {
        let mut state = self.lock();
        if state.bytes > 0 && state.bytes + line.len() > self.capacity {
            self.count_dropped(&mut state);
        } else {
            self.enqueue(&mut state, line.to_vec());
        }
    }

    fn enqueue(&self, state: &mut State, line: Vec<u8>) {
        state.bytes += line.len();
        state.pushed += 1;
        state.lines.push_back(line);
        self.queued.notify_one();
    }

    fn count_dropped(&self, state: &mut State) {
        state.unreported += 1;
        self.dropped.fetch_add(1, Ordering::Relaxed);
    }

    /// Waits for a line and writes it. Returns the number of dropped lines only once the queue is at most half full, so
    /// that the dropped-lines report is not itself dropped.
    fn write_next(&self, write: impl FnOnce(&[u8]) -> io::Result<()>) -> Option<u64> {
        let waited = self.queued.wait_while(self.lock(), |state| state.lines.is_empty());
        let line = waited.unwrap_or_else(PoisonError::into_inner).lines.pop_front()?;
        let outcome = write(&line);
        let mut state = self.lock();
        state.bytes -= line.len();
        state.finished += 1;
        self.written.notify_all();
        if outcome.is_err() {
            self.count_dropped(&mut state);
            return None;
        }
        let caught_up = state.bytes <= self.capacity / 2;
        (caught_up && state.unreported > 0).then(|| std::mem::take(&mut state.unreported))
    }

    /// Waits until the lines queued so far are written. Returns false if `limit` elapses first.
    fn flush(&self, limit: Duration) -> bool {
        let state = self.lock();
        let target = state.pushed;
        let waited = self
            .written
            .wait_timeout_while(state, limit, |state| state.finished < target);
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_lines_and_reports_them_once_it_has_drained() {
        let queue = Queue::new(8);
        for line in ["one\n", "two\n", "six\n", "ten\n"] {
            queue.push(line.as_bytes());
        }
        assert_eq!(queue.dropped.load(Ordering::Relaxed), 2);
        assert!(!queue.flush(Duration::ZERO));
        let mut stream = Vec::new();
        let mut write_next = || queue.write_next(|line| io::Write::write_all(&mut stream, line));
        assert_eq!([write_next(), write_next()], [Some(2), None]);
        assert_eq!(stream, b"one\ntwo\n");
        assert!(queue.flush(Duration::ZERO));
    }

    #[test]
    fn a_closed_stream_counts_lines_without_reporting_into_itself() {
        let queue = Queue::new(8);
        queue.push(b"one\n");
        assert_eq!(queue.write_next(|_line| Err(io::ErrorKind::BrokenPipe.into())), None);
        assert_eq!(queue.dropped.load(Ordering::Relaxed), 1);
        assert!(queue.flush(Duration::ZERO));
    }

    #[test]
    fn a_line_longer_than_the_queue_is_written_when_the_queue_is_empty() {
        let queue = Queue::new(2);
        queue.push(b"a long line\n");
        assert_eq!(queue.lock().lines.len(), 1);
    }
}
