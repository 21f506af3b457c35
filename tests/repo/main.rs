//! Checks the files of the repository: the style of the code, the manual, `deploy/`, the list of conformance tests, and
//! what the library offers.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod conformance;
mod deploy;
mod due;
mod manual;
mod offered;
#[path = "../released/mod.rs"]
mod released;
mod tidy;
mod weaknesses;
