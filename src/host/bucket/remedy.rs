//! Explains why a request to an object store failed, and what the operator can do about it.

use std::error::Error as _;
use std::io::{self, ErrorKind};

use kagero_outbound::is_untrusted_certificate;
use object_store::Error;

/// The error with its causes and a remedy.
///
/// `object_store` keeps the type of a store's answer private. So its status and S3's error codes are found in the text.
pub(super) fn explain(error: &Error, operation: &str, is_folder: bool) -> String {
    let mut text = error.to_string();
    let causes = || std::iter::successors(error.source(), |&cause| cause.source());
    for cause in causes() {
        if !text.contains(&cause.to_string()) {
            text = format!("{text}: {cause}");
        }
    }
    let has = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
    let is_unsupported = matches!(error, Error::NotImplemented { .. })
        || has(&["NotImplemented", "Not Implemented"]);
    let remedy = if is_folder {
        let mut kinds = causes().filter_map(|cause| cause.downcast_ref().map(io::Error::kind));
        if kinds.any(|kind| matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded)) {
            "free some space on that disk; the objects that it has are intact"
        } else {
            "the folder must be readable and writable, on a file system with hard links"
        }
    } else if is_unsupported && has(&["?uploads"]) {
        "Kagero needs multipart uploads to move and back up volumes: upgrade the store, or use another one"
    } else if is_unsupported && has(&["?delete"]) {
        "the store lacks DeleteObjects: set AWS_DISABLE_BULK_DELETE=true"
    } else if is_unsupported && operation == "write" {
        "Kagero needs conditional writes (If-None-Match), so that only one node can restore the cluster: upgrade \
         the store, or use another one"
    } else if has(&["scheme is not allowed"]) {
        "use an https:// endpoint, or set AWS_ALLOW_HTTP, AZURE_ALLOW_HTTP or GOOGLE_ALLOW_HTTP to true"
    } else if is_untrusted_certificate(error) {
        "the store needs a certificate with CA:FALSE that this machine trusts (update-ca-certificates)"
    } else if has(&["configured region", "AuthorizationHeaderMalformed"]) {
        "set AWS_REGION to the bucket's region"
    } else if has(&["RequestTimeTooSkewed"]) {
        "set this machine's clock"
    } else if has(&["401 Unauthorized", "403 Forbidden", "AccessDenied"]) {
        "check this node's credentials (AWS_*, AZURE_*, GOOGLE_* or the machine's identity) and their rights"
    } else {
        "check that the store is up, that the bucket exists, and that this node reaches it"
    };
    format!("{text}; {remedy}")
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let text = explain(&error, "write", true);
            assert_eq!(text.contains("free some space"), is_full, "{text}");
        }
    }
}
