//! Checks the files of the repository: the style of the code, the manual, `deploy/`, the list of conformance tests, what
//! the library offers, and the tests' own tools.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod conformance;
mod deploy;
mod manual;
mod offered;
mod pinned;
#[path = "../released/mod.rs"]
mod released;
mod suites;
mod tidy;
mod weaknesses;
