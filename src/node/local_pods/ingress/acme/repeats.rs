//! [`Repeats`] counts the certificates that the same names have got in a row. This file does no I/O.
//!
//! The counts are in the account's Secret. So they outlast a leader, and also a certificate's own Secret, whose deletion
//! is the usual cause of a repeat.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::ByteString;
use kagero_backoff::Backoff;
use kagero_images::Digest;
use kagero_store::View;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::brake::PAUSE_MAX;
use super::due::account_data;

/// The key in the account's Secret.
const KEY: &str = "recent-certificates";
/// So many certificates for the same names need no pause. Let's Encrypt issues five a week.
const REPEATS_FREE: u32 = 3;
const AFTER_REPEATS: Backoff = Backoff::new(Duration::from_secs(15 * 60), PAUSE_MAX);
/// An order that comes this long after the last certificate, or at its time of renewal, is no repeat.
const REPEAT_TIME_MAX: Duration = Duration::from_secs(24 * 3_600);
/// Each order writes all rows, which then take about 50 KiB.
const ROWS_MAX: usize = 256;

/// The recent certificates, as they count at one time for one server.
pub(super) struct Repeats<'a> {
    /// By the hash of the server and the names, which may be long.
    rows: BTreeMap<String, Row>,
    server: &'a str,
    now: Timestamp,
}

/// The certificates of one set of names.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    count: u32,
    /// When the last was issued.
    issued_at: Timestamp,
    renew_at: Timestamp,
}

impl Row {
    /// A time in the future counts like one in the past, so that a wrong clock holds no order for years.
    fn age(&self, now: Timestamp) -> Duration {
        now.duration_since(self.issued_at).unsigned_abs()
    }
}

impl<'a> Repeats<'a> {
    /// Rows that cannot be read count as none.
    pub(super) fn read(view: &View, server: &'a str, now: Timestamp) -> Self {
        let text = account_data(view).remove(KEY);
        let rows = text.and_then(|text| serde_json::from_slice(&text.0).ok());
        let mut rows: BTreeMap<String, Row> = rows.unwrap_or_default();
        rows.retain(|_, row| row.age(now) < REPEAT_TIME_MAX && now < row.renew_at);
        Self { rows, server, now }
    }

    /// `None` if these names may be ordered.
    pub(super) fn cause_to_wait(&self, hosts: &BTreeSet<String>) -> Option<String> {
        let row = self.rows.get(&self.key_of(hosts))?;
        let delay = AFTER_REPEATS.delay(row.count.checked_sub(REPEATS_FREE)?);
        (row.age(self.now) < delay).then(|| {
            format!(
                "its names have got {} certificates in a row, none at its time of renewal. To spare the \
                 authority's limits, the next order comes {} min after the last",
                row.count,
                delay.as_secs() / 60
            )
        })
    }

    /// The merge patch of the account's Secret that counts a new certificate.
    pub(super) fn with_certificate(
        mut self,
        hosts: &BTreeSet<String>,
        renew_at: Timestamp,
    ) -> Value {
        let key = self.key_of(hosts);
        let earlier = self.rows.remove(&key).map_or(0, |row| row.count);
        let mut rows = Vec::from_iter(self.rows);
        rows.sort_by_key(|(_, row)| Reverse((row.count, row.issued_at)));
        rows.truncate(ROWS_MAX - 1);
        let row = Row {
            count: earlier.saturating_add(1),
            issued_at: self.now,
            renew_at,
        };
        let rows: BTreeMap<_, _> = rows.into_iter().chain([(key, row)]).collect();
        json!({"data": {KEY: ByteString(json!(rows).to_string().into_bytes())}})
    }

    fn key_of(&self, hosts: &BTreeSet<String>) -> String {
        let text = json!([self.server, hosts]).to_string();
        Digest::of(text.as_bytes()).hex().to_owned()
    }
}
