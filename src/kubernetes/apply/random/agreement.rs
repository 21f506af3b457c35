//! Finds two fields that a chart fills from one draw, and that would get different ones because the cluster's is kept.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::{hashes, is_word, pieces, visit};
use crate::api::text;
use crate::report::Reference;

/// So many bytes that both runs have count as fixed.
const FIXED_BYTES: usize = 4;
/// Fewer random bytes may be a clock's.
const DRAW_BYTES_MIN: usize = 5;
/// So many equal random bytes are no chance.
const SAME_BYTES: usize = 8;
/// A shorter word in hexadecimal is not taken for a hash.
const HASH_BYTES_MIN: usize = 8;

/// A field that a chart draws at random.
pub(crate) struct Field<'a> {
    object: &'a Reference,
    /// The object, or the Secret that remembers it.
    holder: &'a Reference,
    path: String,
    /// As the chart has printed it.
    new: Text,
    /// As the cluster has it.
    live: Option<Text>,
    /// Such an object is new with each draw, so only what it has literally is compared.
    has_random_name: bool,
    /// See [`crate::Object::lacks_lookup`].
    pub(crate) lacks_lookup: bool,
    /// By the usual label; "" if it is not known. A Kustomization may have several.
    release: String,
}

/// A value with its decodings, in lower case.
#[derive(PartialEq)]
struct Text {
    all: Vec<u8>,
    /// The parts that the other run lacks.
    draws: Vec<Vec<u8>>,
    /// The last bytes of each key or certificate that the other run lacks. Their other bytes may be alike by chance.
    pems: Vec<Vec<u8>>,
}

/// The random fields of an object. Its annotations hold checksums and times, which need not agree with anything.
pub(crate) fn fields<'a>(
    [object, holder]: [&'a Reference; 2],
    new: &Value,
    other: &Value,
    live: &Value,
) -> Vec<Field<'a>> {
    let has_random_name = new["metadata"]["name"] != other["metadata"]["name"];
    let release = text(&new["metadata"]["labels"]["app.kubernetes.io/instance"]);
    let mut fields = Vec::new();
    visit(
        &mut new.clone(),
        other,
        live,
        &mut |at, new, other, live| {
            if !at.path.contains("metadata.annotations") {
                let other = Text::decodings(&at.bytes(other));
                let text = |value: &Value| Text::new(&at.bytes(value), &other);
                fields.push(Field {
                    object,
                    holder,
                    path: at.path.to_owned(),
                    new: text(new),
                    live: (!live.is_null()).then(|| text(live)),
                    has_random_name,
                    lacks_lookup: false,
                    release: release.to_owned(),
                });
            }
        },
    );
    fields
}

/// The first object that would disagree with the cluster, with the cause and the remedy.
pub(crate) fn disagreement<'a>(fields: &[Field<'a>]) -> Option<(&'a Reference, String)> {
    let kept: Vec<_> = fields.iter().filter(|it| it.is_kept()).collect();
    let mut pairs = kept
        .iter()
        .flat_map(|a| fields.iter().map(move |b| (*a, b)));
    let (old, new, how) = pairs.find_map(|(a, b)| Some((a, b, a.disagrees_with(b)?)))?;
    let mut holders: Vec<_> = kept.iter().map(|it| it.holder.to_string()).collect();
    holders.dedup();
    let message = format!(
        "the chart {how} {} from the same random value as {} of {}, but the cluster has another one there, and the chart has not \
         looked it up. Set that value in the chart's values, or write {} into the cluster by hand, with the value that fits. To draw \
         all values anew instead, delete {}",
        new.path,
        old.path,
        old.object,
        new.path,
        holders.join(", ")
    );
    Some((new.object, message))
}

impl Field<'_> {
    /// Whether the cluster has another draw than the chart's.
    fn is_kept(&self) -> bool {
        (self.live.as_ref()).is_some_and(|it| {
            !(self.new.draws.iter()).all(|draw| contains(&it.all, draw)) || it.pems != self.new.pems
        })
    }

    fn result(&self) -> &Text {
        self.live.as_ref().unwrap_or(&self.new)
    }

    /// For a kept field: whether the chart "makes" or "may make" `other` from its draw, if that would not hold in the cluster.
    fn disagrees_with(&self, other: &Self) -> Option<&'static str> {
        if self.new.shares_draw_with(&other.new) {
            let (own, other) = (self.result(), other.result());
            return (!own.is_in(other) && !other.is_in(own)).then_some("makes");
        }
        // A hash or a signature does not show what it is made from.
        let is_opaque = self.new.has_hash()
            || other.new.has_hash()
            || !self.new.pems.is_empty() && !other.new.pems.is_empty();
        // Where `lookup` finds nothing, a chart draws again what it would have copied.
        let is_other_release =
            !self.release.is_empty() && !other.release.is_empty() && self.release != other.release;
        let is_opaque = is_opaque || other.lacks_lookup && !is_other_release;
        let is_drawn = |it: &Self| it.new.long_draws().next().is_some() || !it.new.pems.is_empty();
        let is_new = other.live.is_none() && !other.has_random_name;
        (is_opaque && is_new && is_drawn(self) && is_drawn(other)).then_some("may make")
    }
}

impl Text {
    fn new(value: &[u8], (other, other_pems): &(Vec<u8>, Vec<Vec<u8>>)) -> Self {
        let (all, mut pems) = Self::decodings(value);
        pems.retain(|it| !other_pems.contains(it));
        let fixed: BTreeSet<_> = other.windows(FIXED_BYTES).collect();
        let mut random: Vec<_> = all.iter().copied().map(Some).collect();
        for (at, window) in all.windows(FIXED_BYTES).enumerate() {
            if fixed.contains(window) {
                random[at..at + FIXED_BYTES].fill(None);
            }
        }
        let runs = random.split(|it| matches!(it, None | Some(b'\n')));
        let runs = runs.filter(|it| !it.is_empty());
        let draws = runs
            .map(|it| it.iter().flatten().copied().collect())
            .collect();
        Self { all, draws, pems }
    }

    /// The value, and a line for each word in base64 and for the whole as a part of a URL. Apart from these, the ends of
    /// its PEM blocks.
    fn decodings(value: &[u8]) -> (Vec<u8>, Vec<Vec<u8>>) {
        const PEM_END_BYTES: usize = 48;
        let (mut all, mut decoded, mut pems) = (Vec::new(), Vec::new(), Vec::new());
        for piece in pieces(value) {
            let word = piece.strip_suffix(b"==").or(piece.strip_suffix(b"="));
            let mut padded = word.unwrap_or(piece).to_vec();
            padded.resize(padded.len().next_multiple_of(4), b'=');
            let plain = STANDARD.decode(padded).ok();
            let plain = plain.filter(|it| it.len() >= DRAW_BYTES_MIN && str::from_utf8(it).is_ok());
            if piece.starts_with(b"BEGIN ") {
                let body = piece.iter().copied().filter(u8::is_ascii_alphanumeric);
                pems.push(body.rev().take(PEM_END_BYTES).collect());
                continue;
            }
            match plain.map(|it| Self::decodings(&it)) {
                Some((plain, inner)) if !inner.is_empty() => {
                    decoded.push(plain);
                    pems.extend(inner);
                }
                plain => {
                    decoded.extend(plain.map(|it| it.0));
                    all.extend(piece);
                }
            }
        }
        if all.contains(&b'%') {
            decoded.push(percent_decoded(&all));
        }
        decoded.insert(0, all);
        (decoded.join(&b'\n').to_ascii_lowercase(), pems)
    }

    fn long_draws(&self) -> impl Iterator<Item = &[u8]> {
        let draws = self.draws.iter().map(Vec::as_slice);
        draws.filter(|it| it.len() >= DRAW_BYTES_MIN)
    }

    fn shares_draw_with(&self, other: &Self) -> bool {
        let is_shared = |a: &[u8]| other.long_draws().any(|b| overlaps(a, b) || overlaps(b, a));
        self.long_draws().any(is_shared) || self.pems.iter().any(|it| other.pems.contains(it))
    }

    /// Whether `other` has a random part of this one. A password that a person has chosen may be short.
    fn is_in(&self, other: &Self) -> bool {
        let longest = self.draws.iter().max_by_key(|it| it.len());
        let mut draws = self.long_draws().chain(longest.map(Vec::as_slice));
        (self.draws.is_empty() && self.pems.is_empty())
            || draws.any(|it| overlaps(it, &other.all))
            || self.pems.iter().any(|it| other.pems.contains(it))
    }

    fn has_hash(&self) -> bool {
        let pieces = pieces(&self.all);
        let is_hash = |(at, word): (usize, &&[u8])| {
            // The parts of a UUID, and the ends of names, have a hyphen beside them.
            let beside = [at.checked_sub(1), Some(at + 1)].map(|at| pieces.get(at?).copied());
            is_word(word)
                && word.len() >= HASH_BYTES_MIN
                && word.iter().all(u8::is_ascii_hexdigit)
                && !word.iter().all(u8::is_ascii_digit)
                && !beside.contains(&Some(b"-"))
                && self.long_draws().any(|it| overlaps(it, word))
        };
        !hashes::in_text(&self.all).is_empty() || pieces.iter().enumerate().any(is_hash)
    }
}

/// Whether `text` has [`SAME_BYTES`] of `draw`, or all of a shorter one.
fn overlaps(draw: &[u8], text: &[u8]) -> bool {
    let size = draw.len().min(SAME_BYTES);
    let parts: BTreeSet<_> = draw.windows(size).collect();
    text.windows(size).any(|it| parts.contains(it))
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|it| it == part)
}

fn percent_decoded(text: &[u8]) -> Vec<u8> {
    let mut parts = text.split(|it| *it == b'%');
    let mut plain = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        let digits = part.get(..2).and_then(|it| str::from_utf8(it).ok());
        let byte = digits.and_then(|it| u8::from_str_radix(it, 16).ok());
        plain.push(byte.unwrap_or(b'%'));
        plain.extend(&part[if byte.is_some() { 2 } else { 0 }..]);
    }
    plain
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const DRAWS: [&str; 3] = ["Hq7!zT0p/Lw2&xYc", "m3?Rk9uV+e5Nb#Ga", "oldPassw0rdKept1"];
    const OTHERS: [&str; 3] = ["Zx81QmWn55TyUiOp", "Lk29HjGf74DsAzXc", "Vb63NmQw18ErTyUk"];

    /// The message for a Secret whose key `a` is kept. `b` makes the second key of a run, also of the cluster's.
    fn message(a: impl Fn(usize) -> String, b: impl Fn(usize) -> Option<String>) -> Option<String> {
        let reference = Reference::new("v1", "Secret", "shop", "db");
        let [new, other, live] = [0, 1, 2].map(|run| {
            let data =
                json!({"a": STANDARD.encode(a(run)), "b": b(run).map(|it| STANDARD.encode(it))});
            json!({"kind": "Secret", "data": data})
        });
        disagreement(&fields([&reference; 2], &new, &other, &live)).map(|it| it.1)
    }

    fn password(run: usize) -> String {
        DRAWS[run].to_owned()
    }

    fn pem(body: &str) -> String {
        let (head, body) = ("MIIDEjCCAfqgAwIBAgIQ", body.repeat(4));
        format!("-----BEGIN CERTIFICATE-----\n{head}{body}\n-----END CERTIFICATE-----\n")
    }

    #[test]
    fn a_new_use_of_a_kept_value_disagrees_until_it_is_written_by_hand() {
        let uses: [fn(&str) -> String; 7] = [
            str::to_owned,
            str::to_uppercase,
            |it| format!("postgres://app:{it}@db/app"),
            |it| format!("{{\"auth\": \"{}\"}}", STANDARD.encode(format!("me:{it}"))),
            |it| {
                it.replace('!', "%21")
                    .replace('/', "%2F")
                    .replace('&', "%26")
            },
            |it| format!("{:016x}", kagero_trust::short_digest(it.as_bytes())),
            |it| format!("me:$2a$10${}", it.chars().rev().collect::<String>()),
        ];
        for (number, make) in uses.iter().enumerate() {
            let refusal = message(password, |run| (run < 2).then(|| make(DRAWS[run])));
            assert!(
                refusal.is_some_and(|it| it.ends_with("delete Secret shop/db")),
                "{number}"
            );
            assert_eq!(
                message(password, |run| Some(make(DRAWS[run]))),
                None,
                "{number}"
            );
        }
    }

    #[test]
    fn two_kept_values_of_one_draw_must_be_equal() {
        let url = |it: &str| Some(format!("postgres://app:{it}@db/app"));
        assert!(message(password, |run| url([DRAWS[0], DRAWS[1], OTHERS[2]][run])).is_some());
        let chosen = |run: usize| [DRAWS[0], DRAWS[1], "app"][run].to_owned();
        assert_eq!(message(chosen, |run| url(&chosen(run))), None);
    }

    #[test]
    fn another_draw_and_the_same_draw_agree() {
        assert_eq!(
            message(password, |run| (run < 2).then(|| OTHERS[run].to_owned())),
            None
        );
        let uuids = [
            "3f2b8c1d-9a4e-4c7b-8d21-5e6f7a8b9c0d",
            "b71e04a9-52cf-4e13-a6f8-d09c3b2e1f47",
        ];
        assert_eq!(
            message(password, |run| uuids.get(run).map(|it| (*it).to_owned())),
            None
        );
        assert_eq!(
            message(
                |run| password(run % 2),
                |run| (run < 2).then(|| password(run))
            ),
            None
        );
        assert_eq!(
            message(password, |run| (run < 2).then(|| pem(OTHERS[run]))),
            None
        );
    }

    #[test]
    fn without_lookup_any_new_draw_of_the_release_may_be_a_second_password() {
        let reference = Reference::new("v1", "ConfigMap", "shop", "db");
        let field = |release: &str, draws: &[&str]| {
            let [new, other, live] = [0, 1, 2].map(|run| {
                let labels = json!({"app.kubernetes.io/instance": release});
                json!({"metadata": {"labels": labels}, "data": {"a": draws.get(run)}})
            });
            let mut field = fields([&reference; 2], &new, &other, &live).remove(0);
            field.lacks_lookup = true;
            field
        };
        for (release, draws, disagrees) in [
            ("db", &OTHERS[..2], true),
            ("", &OTHERS[..2], true),
            ("other", &OTHERS[..2], false),
            ("db", &OTHERS[..], false),
        ] {
            let both = [field("db", &DRAWS), field(release, draws)];
            assert_eq!(disagreement(&both).is_some(), disagrees, "{release}");
        }
    }

    #[test]
    fn a_new_certificate_may_be_signed_by_a_kept_one() {
        let kept = |run: usize| pem(OTHERS[run]);
        let signed = |run: usize| pem(&OTHERS[run].to_lowercase());
        assert!(message(kept, |run| (run < 2).then(|| STANDARD.encode(kept(run)))).is_some());
        assert!(message(kept, |run| (run < 2).then(|| signed(run))).is_some());
        assert_eq!(message(kept, |run| Some(signed(run))), None);
        assert_eq!(message(kept, |run| Some(STANDARD.encode(kept(run)))), None);
    }
}
