//! Fuzz target `query`: the first line of the input is a request without a body, such as `GET
//! /api/v1/pods?labelSelector=…`. The second line is its `Accept` header.
//!
//! The whole text is also parsed as a quantity and as a label selector.

use kagero_resource::schema::quantity::Quantity;
use kagero_resource::selector::Labels;
use serde_json::Value;

use crate::api::{Answer, Api, with_api};

/// Maximum number of pages of a list that are read.
const PAGES_MAX: usize = 20;

/// Sends the request.
pub fn run(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Ok(quantity) = Quantity::parse(&text) {
        // `millis` is the same quantity in thousandths, so it is never smaller than `value`.
        assert!(quantity.value() <= quantity.millis(), "{text}");
    }
    let _ = Labels::parse(&text);
    let mut lines = text.lines();
    let (method, uri) = lines
        .next()
        .unwrap_or_default()
        .split_once(' ')
        .unwrap_or_default();
    let accept = lines.next().unwrap_or_default();
    with_api(|api| {
        let answer = api.request_accepting(method, uri, "", accept, b"");
        if method == "GET" {
            read_remaining_pages(api, uri, accept, answer);
        }
    });
}

/// Reads the remaining pages of a list.
fn read_remaining_pages(api: &Api, uri: &str, accept: &str, mut answer: Answer) {
    for _ in 0..PAGES_MAX {
        let list: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let Some(token) = list["metadata"]["continue"]
            .as_str()
            .filter(|token| !token.is_empty())
        else {
            return;
        };
        // `query` may already have a `continue` parameter. The API uses the first one, so the new token goes first.
        let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
        let next_uri = format!("{path}?continue={token}&{query}");
        answer = api.request_accepting("GET", &next_uri, "", accept, b"");
        assert_eq!(
            answer.code,
            200,
            "{next_uri}: {}",
            String::from_utf8_lossy(&answer.body)
        );
    }
}
