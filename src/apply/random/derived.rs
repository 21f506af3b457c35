//! Values that look random as a whole, but have a fixed part inside: a salted hash has its password, and a certificate
//! its names. Keeping them must not hide a change of that part.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use x509_cert::Certificate;
use x509_cert::der::DecodePem;
use x509_cert::ext::pkix::SubjectAltName;

use super::{is_word, pieces, visit};
use crate::Object;

/// Begins what Helm's `htpasswd` and `bcrypt` print.
const HASH_START: &str = "$2a$10$";
const HASH_BYTES: usize = 60;

/// Makes the hashes of a chart's objects count as fixed, so that they replace the cluster's. Those of a password that the
/// chart draws stay random, as that password does. This takes 0.1 s for each pair of a hash and a draw.
pub(crate) fn renew_hashes(objects: &mut [Object]) {
    let mut draws = BTreeSet::new();
    for object in &mut *objects {
        visit_texts(object, &mut |new, other| {
            if hashes(new).next().is_none() && !new.contains("-----BEGIN ") {
                draws.insert(new.as_bytes().to_vec());
            }
            draws.extend(differences(new, other));
            None
        });
    }
    let is_drawn = |hash: &str| {
        let mut matches = draws.iter().map(|it| bcrypt::verify(it, hash));
        // What is no valid hash stays random.
        matches.any(|it| !matches!(it, Ok(false)))
    };
    for object in objects {
        visit_texts(object, &mut |new, other| {
            let fixed = hashes(new).zip(hashes(other)).filter(|it| !is_drawn(it.0));
            Some(fixed.fold(other.to_owned(), |text, (new, old)| text.replace(old, new)))
        });
    }
}

/// Visits each text that differs between the runs. A result replaces that of the other run.
fn visit_texts(object: &mut Object, visitor: &mut dyn FnMut(&str, &str) -> Option<String>) {
    let Some(mut other) = object.other_run.take() else {
        return;
    };
    visit(
        &mut other,
        object.value(),
        &Value::Null,
        &mut |at, other, new, _| {
            let texts =
                [new, &*other].map(|it| it.is_string().then(|| String::from_utf8(at.bytes(it))));
            if let [Some(Ok(new)), Some(Ok(old))] = texts
                && let Some(text) = visitor(&new, &old).filter(|it| *it != old)
            {
                *other = if at.is_base64 {
                    STANDARD.encode(text)
                } else {
                    text
                }
                .into();
            }
        },
    );
    object.other_run = Some(other);
}

fn hashes(text: &str) -> impl Iterator<Item = &str> {
    let starts = text.match_indices(HASH_START);
    starts.filter_map(|(at, _)| text.get(at..at + HASH_BYTES))
}

/// The words that only `new` has, outside hashes and PEM blocks, each also as decoded from base64.
fn differences(new: &str, other: &str) -> Vec<Vec<u8>> {
    let new = hashes(new).fold(new.to_owned(), |text, hash| text.replace(hash, ""));
    let fixed: BTreeSet<_> = pieces(other.as_bytes()).into_iter().collect();
    let mut words = pieces(new.as_bytes());
    words.retain(|it| is_word(it) && !fixed.contains(it) && !it.starts_with(b"BEGIN "));
    let decoded = words.iter().filter_map(|it| STANDARD.decode(it).ok());
    let texts = decoded.filter(|it| it.is_ascii());
    words.iter().map(|it| it.to_vec()).chain(texts).collect()
}

/// Whether the chart's certificate is for other names than the one that it has drawn before. One of another issuer is a
/// person's choice.
pub(super) fn has_other_names(new: &[u8], other: &[u8], live: &[u8]) -> bool {
    let [Some(new), Some(other), Some(live)] = [new, other, live].map(first_certificate) else {
        return false;
    };
    let [new, other, live] = [&new, &other, &live].map(Certificate::tbs_certificate);
    let is_self_signed = [new, live].iter().all(|it| it.issuer() == it.subject());
    let [new_names, other_names, live_names] = [new, other, live].map(|it| {
        let alternatives = it.get_extension::<SubjectAltName>().ok().flatten();
        (it.subject(), alternatives.map(|(_, names)| names))
    });
    (is_self_signed || new.issuer() == live.issuer())
        && new_names == other_names
        && new_names != live_names
}

fn first_certificate(text: &[u8]) -> Option<Certificate> {
    const END: &str = "-----END CERTIFICATE-----";
    let text = str::from_utf8(text).ok()?;
    let text = &text[text.find("-----BEGIN CERTIFICATE-----")?..];
    let lines = text[..text.find(END)? + END.len()].lines().map(str::trim);
    Certificate::from_pem(lines.collect::<Vec<_>>().join("\n")).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::keep;

    /// Three draws for `a.test`, and one for `b.test`.
    const CERTIFICATES: &str = include_str!("certificates.pem");

    #[test]
    fn a_certificate_is_kept_only_while_its_names_stay() {
        let all: Vec<_> = CERTIFICATES
            .split_inclusive("END CERTIFICATE-----\n")
            .collect();
        let map = |index: usize| json!({"kind": "ConfigMap", "data": {"crt": all[index]}});
        let mut new = map(0);
        assert_eq!(keep(&mut new, &map(1), &map(2)), Ok(()));
        assert_eq!(new, map(2));
        assert_eq!(keep(&mut map(0), &map(1), &map(3)), Err("data.crt".into()));
    }
}
