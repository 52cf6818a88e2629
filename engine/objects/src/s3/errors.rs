//! What a failed request means, and what an operator can do about it.
//!
//! The library's own classes are too coarse: it takes every 409 for an existing object and every 404 for a missing one.
//! It reports the status and the server's code only as text.

use runtime::objects::Error;

/// Codes with which a server asks for a retry, although their status is 400.
const RETRYABLE: [&str; 6] = [
    "BadDigest",
    "IncompleteBody",
    "InvalidDigest",
    "RequestTimeout",
    "Throttling",
    "XAmzContentSHA256Mismatch",
];
/// The codes of Ceph and MinIO for a full bucket. Other servers use the status 507.
const FULL: [&str; 2] = ["QuotaExceeded", "XMinioAdminBucketQuotaExceeded"];
const OTHER_REGION: (&str, &str) = (
    "the bucket is in another region",
    "set objectStoreRegion, and use that region's endpoint",
);

pub(super) struct Failure {
    /// One line, with the root cause and the body of the response.
    text: String,
    status: Option<u16>,
}

impl Failure {
    pub(super) fn new(error: object_store::Error) -> Failure {
        let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
        let root = causes.last().map(ToString::to_string).unwrap_or_default();
        let mut text = error.to_string();
        if !text.contains(&root) {
            text = format!("{text}: {root}");
        }
        let status = match text.split_once("status code: ") {
            Some((_, rest)) => rest.get(..3).and_then(|digits| digits.parse().ok()),
            None => text.contains("redirect without LOCATION").then_some(301),
        };
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        Failure { text, status }
    }

    /// The server's error code; empty if the response has none.
    fn code(&self) -> &str {
        let rest = self.text.split_once("<Code>").unwrap_or_default().1;
        rest.split_once("</Code>").unwrap_or_default().0
    }

    pub(super) fn is_not_implemented(&self) -> bool {
        self.status == Some(501) || self.code() == "NotImplemented"
    }

    /// For a conditional write. Other conflicts, such as S3's `ConditionalRequestConflict`, leave no object.
    pub(super) fn of_write(self) -> Error {
        match self.status {
            Some(304 | 412) => Error::AlreadyExists,
            Some(409) if self.code().ends_with("AlreadyExists") => Error::AlreadyExists,
            Some(status) if status == 507 || FULL.contains(&self.code()) => Error::Full(self.text),
            _ => self.of_bucket(),
        }
    }

    /// For a read or a deletion. A gateway's own 404 is no evidence that the object is missing.
    pub(super) fn of_object(self) -> Error {
        match (self.status, self.code()) {
            (Some(404), "NoSuchKey" | "NoSuchObject" | "NotFound") => Error::NotFound,
            _ => self.of_bucket(),
        }
    }

    pub(super) fn of_bucket(self) -> Error {
        match certificate_refusal(&self.text)
            .or_else(|| self.proxy_refusal())
            .or_else(|| self.refusal())
        {
            Some(refusal) => refusal,
            None => Error::Unavailable(self.text),
        }
    }

    fn proxy_refusal(&self) -> Option<Error> {
        let fix = if self.status == Some(407) || self.text.contains("proxy authorization required") {
            "put the user and password into HTTPS_PROXY or HTTP_PROXY, as in http://USER:PASSWORD@HOST:PORT"
        } else if self.text.contains(super::proxy::UNSUPPORTED) {
            "name an HTTP proxy in HTTPS_PROXY or HTTP_PROXY, or add the bucket's host to NO_PROXY"
        } else {
            return None;
        };
        Some(Error::Refused(format!("{}; fix: {fix}", self.text)))
    }

    /// Recognizes the responses that only an operator can resolve.
    fn refusal(&self) -> Option<Error> {
        let (status, code) = (self.status?, self.code());
        let Some((problem, fix)) = self.advice(status) else {
            let is_retryable = matches!(status, 408 | 409 | 416 | 429 | 499) || RETRYABLE.contains(&code);
            let fix = "check that tieredStoreUrl names an S3-compatible server, and look up this error in its manual";
            let is_refusal = matches!(status, 400..=499 | 501) && !is_retryable;
            return is_refusal.then(|| Error::Refused(format!("{}; fix: {fix}", self.text)));
        };
        Some(Error::Refused(match code {
            "" => format!("{problem} (status {status}); fix: {fix}"),
            code => format!("{problem} ({code}); fix: {fix}"),
        }))
    }

    fn advice(&self, status: u16) -> Option<(&'static str, &'static str)> {
        Some(match (status, self.code()) {
            (_, "NoSuchBucket") => ("the bucket does not exist", "create it, or correct its name"),
            (
                _,
                "ExpiredToken"
                | "TokenRefreshRequired"
                | "InvalidToken"
                | "SecurityTokenExpired"
                | "InvalidSecurityToken",
            ) => (
                "the session token has expired or is invalid",
                "renew AWS_SESSION_TOKEN and its keys and restart, or use a role or permanent keys",
            ),
            (401, _) | (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch") => (
                "the server rejected the credentials",
                "check objectStoreAccessKey and objectStoreSecretKey",
            ),
            (301, _)
            | (_, "PermanentRedirect" | "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException") => {
                OTHER_REGION
            }
            (403, "AccessDenied") if self.text.contains("using the specified endpoint") => OTHER_REGION,
            (302 | 307 | 308, _) => (
                "the server redirected the request",
                "check the scheme and the host of the URL, and objectStoreRegion",
            ),
            (403, "") | (_, "AccessDenied") => (
                "the server denied access",
                "check objectStoreAccessKey and objectStoreSecretKey, and allow that user to list, get, put and delete objects",
            ),
            (_, "SecondLevelDomainForbidden" | "PathStyleDomainForbidden") => (
                "the server needs the bucket in the host name",
                "set objectStoreVirtualHosted=true",
            ),
            (_, "RequestTimeTooSkewed") => ("the server's clock differs from this host's", "synchronize the clocks"),
            (_, "InvalidObjectState") => (
                "the object is archived",
                "restore it, and use a storage class that can be read at once",
            ),
            (_, "FileImmutable") => ("a retention policy protects the object", "use a bucket without one"),
            (413, _) | (_, "EntityTooLarge") => (
                "the object is too large for the server",
                "raise its limit, or lower tieredStoreGroupCommitSize",
            ),
            _ => return None,
        })
    }
}

fn certificate_refusal(error: &str) -> Option<Error> {
    let (_, cause) = error.rsplit_once("invalid peer certificate: ")?;
    let fix = if cause.contains("CaUsedAsEndEntity") {
        "sign the server's certificate with a separate certificate authority"
    } else if cause.contains("UnknownIssuer") || cause.contains("BadSignature") {
        "name its certificate authority in SSL_CERT_FILE, and restart"
    } else {
        "give the server a valid certificate for the host name in the URL"
    };
    Some(Error::Refused(format!(
        "the server's certificate is not trusted ({cause}); fix: {fix}"
    )))
}
