//! Checks the files of the repository: the style of the code, the manual, `deploy/` and the list of conformance tests.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod conformance;
mod deploy;
mod due;
mod manual;
mod tidy;
