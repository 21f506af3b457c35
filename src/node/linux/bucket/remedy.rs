//! Explains why a request to an object store failed, and what the operator can do about it.

use std::error::Error as _;
use std::io::{self, ErrorKind};

use kagero_http_client::is_untrusted_certificate;
use object_store::Error;

/// Why a request has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    NoObject,
    Unsupported,
    Full,
    /// The key has expired, or was deleted.
    InvalidKey,
    WrongRegion,
    WrongClock,
    Denied,
    Other,
}

/// The error codes of S3 and its kin, and then the statuses of HTTP. The first that matches counts.
const CODES: [(Cause, &[&str]); 7] = [
    (Cause::NoObject, &["NoSuchKey"]),
    (Cause::Unsupported, &["NotImplemented", "501"]),
    (
        Cause::Full,
        &[
            "QuotaExceeded",
            "XMinioStorageFull",
            "XMinioAdminBucketQuotaExceeded",
            "507",
        ],
    ),
    (
        Cause::InvalidKey,
        &[
            "ExpiredToken",
            "InvalidToken",
            "TokenRefreshRequired",
            "InvalidAccessKeyId",
        ],
    ),
    (Cause::WrongRegion, &["AuthorizationHeaderMalformed"]),
    (Cause::WrongClock, &["RequestTimeTooSkewed"]),
    (Cause::Denied, &["AccessDenied", "401", "403"]),
];

impl Cause {
    /// `object_store` keeps the type of a store's answer private. So its code and status are taken from where it prints them.
    pub(super) fn of(error: &Error) -> Self {
        let mut kinds = causes(error).filter_map(|cause| cause.downcast_ref().map(io::Error::kind));
        if kinds.any(|kind| matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded)) {
            return Self::Full;
        }
        let text = with_causes(error);
        let fields = ["<Code>", "(code: ", "status code: "].map(|start| {
            let (_, rest) = text.split_once(start)?;
            rest.split(|it: char| !it.is_ascii_alphanumeric()).next()
        });
        let known = CODES
            .iter()
            .find(|(_, codes)| fields.iter().flatten().any(|it| codes.contains(it)));
        match (error, known) {
            (Error::NotFound { .. }, _) => Self::NoObject,
            (Error::NotImplemented { .. }, _) => Self::Unsupported,
            (_, Some((cause, _))) => *cause,
            _ => Self::Other,
        }
    }
}

fn causes(error: &Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(error.source(), |&cause| cause.source())
}

fn with_causes(error: &Error) -> String {
    let mut text = error.to_string();
    for cause in causes(error) {
        if !text.contains(&cause.to_string()) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// The error with its causes and a remedy.
pub(super) fn explain(error: &Error, is_folder: bool) -> String {
    let (text, cause) = (with_causes(error), Cause::of(error));
    let has = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
    let remedy = if cause == Cause::Full {
        "the store is full: free some space there, or raise its quota; the objects that it has are intact"
    } else if is_folder {
        "the folder must be readable and writable, on a file system with hard links"
    } else if cause == Cause::Unsupported && has(&["?uploads"]) {
        "Kagero needs multipart uploads to move and back up volumes: upgrade the store, or use another one"
    } else if cause == Cause::Unsupported && has(&["?delete"]) {
        "the store lacks DeleteObjects: set AWS_DISABLE_BULK_DELETE=true"
    } else if cause == Cause::InvalidKey {
        "the key has expired, or the store does not know it: renew this node's credentials (AWS_*, AZURE_*, GOOGLE_*), and restart it"
    } else if has(&["scheme is not allowed"]) {
        "use an https:// endpoint, or set AWS_ALLOW_HTTP, AZURE_ALLOW_HTTP or GOOGLE_ALLOW_HTTP to true"
    } else if is_untrusted_certificate(error) {
        "the store needs a certificate with CA:FALSE that this machine trusts (update-ca-certificates)"
    } else if cause == Cause::WrongRegion || has(&["configured region"]) {
        "set AWS_REGION to the bucket's region"
    } else if cause == Cause::WrongClock {
        "set this machine's clock"
    } else if cause == Cause::Denied {
        "check this node's credentials (AWS_*, AZURE_*, GOOGLE_* or the machine's identity) and their rights; some stores also answer so if the key has expired, or the bucket is full"
    } else {
        "check that the store is up, that the bucket exists, and that this node reaches it"
    };
    // The store's own words would come last, after the request's whole URL.
    let words = text
        .split_once("<Message>")
        .and_then(|(_, rest)| rest.split_once("</Message>"));
    match words {
        Some((words, _)) => format!("{words}; {remedy} ({text})"),
        None => format!("{text}; {remedy}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_told_by_its_code_and_status() {
        for (answer, cause) in [
            (
                "400 Bad Request: <Code>ExpiredToken</Code>",
                Cause::InvalidKey,
            ),
            ("403 Forbidden: <Code>QuotaExceeded</Code>", Cause::Full),
            ("507 Insufficient Storage", Cause::Full),
            ("403 Forbidden: <Key>NoSuchKey/507</Key>", Cause::Denied),
        ] {
            let source = format!("Server returned non-2xx status code: {answer}").into();
            assert_eq!(
                Cause::of(&Error::Generic {
                    store: "S3",
                    source
                }),
                cause
            );
        }
    }

    #[test]
    fn a_full_disk_is_told_by_its_kind_in_any_words() {
        for (kind, words, is_full) in [
            (ErrorKind::StorageFull, "plein", true),
            (ErrorKind::QuotaExceeded, "Quota exceeded", true),
            (ErrorKind::PermissionDenied, "/No space left", false),
        ] {
            let error = Error::Generic {
                store: "a",
                source: Box::new(io::Error::new(kind, words)),
            };
            let text = explain(&error, true);
            assert_eq!(text.contains("free some space"), is_full, "{text}");
        }
    }
}
