//! HTTP response bodies and headers, and the console's static files.

use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use std::cell::Cell;
use std::convert::Infallible;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

/// Size of a body chunk. A large response is sent only as fast as the client reads it.
const CHUNK_SIZE: usize = 64 * 1024;

/// The static files: path, content type, content.
const FILES: &[(&str, &str, &str)] = &[
    ("/", HTML, include_str!("../page/index.html")),
    ("/style.css", CSS, include_str!("../page/style.css")),
    ("/app.js", SCRIPT, include_str!("../page/app.js")),
    ("/ask.js", SCRIPT, include_str!("../page/ask.js")),
    ("/gaps.js", SCRIPT, include_str!("../page/gaps.js")),
    ("/parts.js", SCRIPT, include_str!("../page/parts.js")),
    ("/dialogs.js", SCRIPT, include_str!("../page/dialogs.js")),
    ("/explain.js", SCRIPT, include_str!("../page/explain.js")),
    ("/layout.js", SCRIPT, include_str!("../page/layout.js")),
    ("/removal.js", SCRIPT, include_str!("../page/removal.js")),
    ("/send.js", SCRIPT, include_str!("../page/send.js")),
    ("/words-actions.js", SCRIPT, include_str!("../page/words-actions.js")),
    ("/words-causes.js", SCRIPT, include_str!("../page/words-causes.js")),
    ("/plots.js", SCRIPT, include_str!("../page/plots.js")),
    ("/words.js", SCRIPT, include_str!("../page/words.js")),
    ("/overview.js", SCRIPT, include_str!("../page/overview.js")),
    ("/findings.js", SCRIPT, include_str!("../page/findings.js")),
    ("/diagnosis.js", SCRIPT, include_str!("../page/diagnosis.js")),
    (
        "/words-diagnosis.js",
        SCRIPT,
        include_str!("../page/words-diagnosis.js"),
    ),
    ("/topics.js", SCRIPT, include_str!("../page/topics.js")),
    ("/groups.js", SCRIPT, include_str!("../page/groups.js")),
    ("/words-admin.js", SCRIPT, include_str!("../page/words-admin.js")),
    ("/settings.js", SCRIPT, include_str!("../page/settings.js")),
    ("/suspension.js", SCRIPT, include_str!("../page/suspension.js")),
    ("/rates.js", SCRIPT, include_str!("../page/rates.js")),
    ("/clients.js", SCRIPT, include_str!("../page/clients.js")),
    ("/replicas.js", SCRIPT, include_str!("../page/replicas.js")),
    ("/users.js", SCRIPT, include_str!("../page/users.js")),
    ("/quotas.js", SCRIPT, include_str!("../page/quotas.js")),
    ("/lanes.js", SCRIPT, include_str!("../page/lanes.js")),
    ("/words-lanes.js", SCRIPT, include_str!("../page/words-lanes.js")),
    ("/lists.js", SCRIPT, include_str!("../page/lists.js")),
    ("/words-lists.js", SCRIPT, include_str!("../page/words-lists.js")),
    ("/own.js", SCRIPT, include_str!("../page/own.js")),
    ("/reset.js", SCRIPT, include_str!("../page/reset.js")),
    ("/unblock.js", SCRIPT, include_str!("../page/unblock.js")),
    ("/body-search.js", SCRIPT, include_str!("../page/body-search.js")),
    ("/words-dead.js", SCRIPT, include_str!("../page/words-dead.js")),
    ("/redelivery.js", SCRIPT, include_str!("../page/redelivery.js")),
    ("/dead.js", SCRIPT, include_str!("../page/dead.js")),
    ("/messages.css", CSS, include_str!("../page/messages.css")),
    ("/exact.js", SCRIPT, include_str!("../page/exact.js")),
    ("/body.js", SCRIPT, include_str!("../page/body.js")),
    ("/results.js", SCRIPT, include_str!("../page/results.js")),
    ("/tail.js", SCRIPT, include_str!("../page/tail.js")),
    ("/words-messages.js", SCRIPT, include_str!("../page/words-messages.js")),
    ("/words-story.js", SCRIPT, include_str!("../page/words-story.js")),
    ("/story.js", SCRIPT, include_str!("../page/story.js")),
    ("/messages.js", SCRIPT, include_str!("../page/messages.js")),
];
const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
pub(crate) const JSON: &str = "application/json";
pub(crate) const TEXT: &str = "text/plain; charset=utf-8";

/// Content security policy: pages load and run only this server's files, even if a topic name contains markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// A response body.
#[derive(Debug)]
pub(crate) struct Page {
    rest: Bytes,
    /// Counts the chunks sent, to detect a client that has stopped reading.
    pub(crate) chunks_sent: Rc<Cell<u64>>,
}

impl Body for Page {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.rest.is_empty() {
            return Poll::Ready(None);
        }
        self.chunks_sent.set(self.chunks_sent.get().wrapping_add(1));
        let size = self.rest.len().min(CHUNK_SIZE);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(size)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

/// Builds a response with the given content type and the security headers.
pub(crate) fn respond(status: StatusCode, kind: &'static str, text: impl Into<Bytes>) -> Response<Page> {
    let rest = text.into();
    let chunks_sent = Rc::default();
    let mut response = Response::new(Page { rest, chunks_sent });
    *response.status_mut() = status;
    let headers = response.headers_mut();
    for (name, value) in [
        (CONTENT_TYPE, kind),
        (CACHE_CONTROL, "no-store"),
        (HeaderName::from_static("content-security-policy"), POLICY),
        (HeaderName::from_static("x-content-type-options"), "nosniff"),
        (HeaderName::from_static("referrer-policy"), "no-referrer"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Returns the static file at `path`.
pub(crate) fn file(path: &str) -> Option<Response<Page>> {
    let (_path, kind, text) = FILES.iter().find(|(own, _kind, _text)| *own == path)?;
    Some(respond(StatusCode::OK, kind, Bytes::from_static(text.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_text_has_a_chinese_translation() {
        let texts = FILES
            .iter()
            .flat_map(|(_path, _kind, text)| text.split("t(\"").skip(1).zip(text.split("t(\"")));
        // Skip calls of other functions whose names end in `t`.
        let texts =
            texts.filter(|(_text, before)| !before.ends_with(|letter: char| letter.is_alphanumeric() || letter == '.'));
        let texts: Vec<&str> = texts.filter_map(|(text, _before)| text.split('"').next()).collect();
        let words = FILES.iter().filter(|(path, ..)| path.starts_with("/words"));
        let words: String = words.map(|(_path, _kind, text)| *text).collect();
        let missing: Vec<&&str> = texts
            .iter()
            .filter(|text| !words.contains(&format!("\n  \"{text}\": \"")))
            .collect();
        assert!(texts.len() > 100 && missing.is_empty(), "{missing:?}");
    }

    /// The console must work fully without internet access.
    #[test]
    fn pages_load_files_that_are_here_and_nothing_from_elsewhere() {
        for (path, kind, text) in FILES {
            for word in [
                "https://",
                "http://",
                "eval(",
                "innerHTML",
                "outerHTML",
                "insertAdjacentHTML",
                "document.write",
            ] {
                let allowed =
                    word == "http://" && text.matches(word).count() == text.matches("http://www.w3.org/").count();
                assert!(allowed || !text.contains(word), "{path} has {word}");
            }
            let imports = text
                .lines()
                .filter_map(|line| line.trim().strip_prefix("import ")?.split('"').nth(1));
            for import in imports.filter(|_import| *kind == SCRIPT) {
                let there = import.strip_prefix('.').is_some_and(|path| file(path).is_some());
                assert!(there, "{path} imports {import}");
            }
        }
    }
}
