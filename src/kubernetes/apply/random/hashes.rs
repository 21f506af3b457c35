//! Salted hashes. Each differs between two runs, so it counts as random, unless one password is proven to fit both.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::visit;

/// Helm's `htpasswd` and `bcrypt` print the first, and some charts rename it.
const STARTS: [&str; 3] = ["$2a$10$", "$2b$10$", "$2y$10$"];
const BYTES: usize = 60;
/// Each try takes 0.1 s.
const TRIES_MAX: usize = 1_000;

/// A hash in one place of an object.
pub(crate) struct Hash {
    runs: [String; 2],
    /// Those in the same field of the cluster's object, the likeliest first.
    live: Vec<String>,
}

/// What is proven about the hashes of a chart.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proofs {
    /// For each hash of a fixed password, the one to apply. That is the cluster's, if it fits.
    fixed: BTreeMap<String, String>,
    /// Whether the password of one was not found.
    pub(crate) is_incomplete: bool,
}

pub(super) fn in_text(text: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(text);
    let rests = text.match_indices("$2").map(|(at, _)| &text[at..]);
    let hashes = rests.filter(|rest| STARTS.iter().any(|it| rest.starts_with(it)));
    hashes.map(|it| it.chars().take(BYTES).collect()).collect()
}

/// Those that differ between two runs of an object.
pub(crate) fn in_object(new: &Value, other: &Value, live: &Value) -> Vec<Hash> {
    let mut hashes = Vec::new();
    visit(
        &mut new.clone(),
        other,
        live,
        &mut |at, new, other, live| {
            let [new, other, live] = [&*new, other, live].map(|it| in_text(&at.bytes(it)));
            let pairs = new.into_iter().zip(other).enumerate();
            for (index, runs) in pairs.filter(|(_, (new, other))| new != other) {
                let (before, rest) = live.split_at(index.min(live.len()));
                hashes.push(Hash {
                    runs: runs.into(),
                    live: [rest, before].concat(),
                });
            }
        },
    );
    hashes
}

impl Proofs {
    /// Tries `passwords`, each time from the last that has fitted, since a list of users is printed in its order.
    pub(crate) fn find(hashes: Vec<Hash>, mut passwords: Vec<String>) -> Self {
        let (mut proofs, mut tries) = (Self::default(), 0);
        let mut fits = |password: &str, hash: &str| {
            tries += 1;
            tries <= TRIES_MAX && matches!(bcrypt::verify(password, hash), Ok(true))
        };
        for Hash { runs, live } in hashes {
            if proofs.fixed.contains_key(&runs[0]) {
                continue;
            }
            let Some(at) = passwords.iter().position(|it| fits(it, &runs[0])) else {
                proofs.is_incomplete = true;
                continue;
            };
            passwords.rotate_left(at);
            if fits(&passwords[0], &runs[1]) {
                let kept = live.into_iter().find(|it| fits(&passwords[0], it));
                let chosen = kept.unwrap_or_else(|| runs[0].clone());
                proofs.fixed.extend(runs.map(|it| (it, chosen.clone())));
            }
        }
        proofs.is_incomplete |= tries > TRIES_MAX;
        proofs
    }

    /// Gives both runs of an object the same hash of each fixed password.
    pub(crate) fn apply_to(&self, new: &mut Value, other: &mut Value) {
        if self.fixed.is_empty() {
            return;
        }
        let original = new.clone();
        self.replace_in(new, other);
        self.replace_in(other, &original);
    }

    fn replace_in(&self, run: &mut Value, other: &Value) {
        visit(run, other, &Value::Null, &mut |at, value, _, _| {
            let bytes = at.bytes(value);
            let (true, Ok(mut text)) = (value.is_string(), String::from_utf8(bytes)) else {
                return;
            };
            for hash in in_text(text.as_bytes()) {
                if let Some(chosen) = self.fixed.get(&hash) {
                    text = text.replace(&hash, chosen);
                    *value = if at.is_base64 {
                        STANDARD.encode(&text)
                    } else {
                        text.clone()
                    }
                    .into();
                }
            }
        });
    }

    /// Whether both apply the same hashes.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let has_all = |one: &Self, other: &Self| {
            (other.fixed.values()).all(|hash| one.fixed.values().any(|it| it == hash))
        };
        has_all(self, other) && has_all(other, self)
    }
}
