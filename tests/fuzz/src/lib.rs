//! Fuzz targets. Each target passes arbitrary bytes to code that parses input in a node, and panics if that code
//! misbehaves. `README.md` in this crate explains how to run the targets.
//!
//! Most targets use the interfaces that an attacker could reach: the API over HTTP, and the peer protocol over a
//! connection.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod api;
mod body;
mod cel;
mod cluster;
mod custom;
mod formats;
mod http1;
pub mod mutate;
mod patch;
mod peer;
mod pod;
mod proof;
mod query;

/// A fuzz target: a function that runs one input.
pub type Target = fn(&[u8]);

/// All targets by name; each has its stored inputs in the folder `corpus/NAME`.
pub const TARGETS: [(&str, Target); 11] = [
    ("body", body::run),
    ("patch", patch::run),
    ("query", query::run),
    ("pod", pod::run),
    ("peer", peer::run),
    ("cel", cel::run),
    ("custom", custom::run),
    ("proof", proof::run),
    ("cluster", cluster::run),
    ("formats", formats::run),
    ("http1", http1::run),
];

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// Runs a target's stored inputs without the fuzzer. Some of these inputs have caused failures in the past.
    fn replay(name: &str) {
        let target = TARGETS.iter().find(|(other, _)| *other == name).unwrap().1;
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("corpus")
            .join(name);
        let mut input_count = 0;
        for entry in std::fs::read_dir(corpus).unwrap() {
            let path = entry.unwrap().path();
            println!("{}", path.display());
            target(&std::fs::read(path).unwrap());
            input_count += 1;
        }
        assert!(input_count > 5, "the corpus has only {input_count} inputs");
    }

    #[test]
    fn the_corpus_of_body_passes() {
        replay("body");
    }

    #[test]
    fn the_corpus_of_patch_passes() {
        replay("patch");
    }

    #[test]
    fn the_corpus_of_query_passes() {
        replay("query");
    }

    #[test]
    fn the_corpus_of_pod_passes() {
        replay("pod");
    }

    #[test]
    fn the_corpus_of_peer_passes() {
        replay("peer");
    }

    #[test]
    fn the_corpus_of_cel_passes() {
        replay("cel");
    }

    #[test]
    fn the_corpus_of_custom_passes() {
        replay("custom");
    }

    #[test]
    fn the_corpus_of_proof_passes() {
        replay("proof");
    }

    #[test]
    fn the_corpus_of_cluster_passes() {
        replay("cluster");
    }

    #[test]
    fn the_corpus_of_formats_passes() {
        replay("formats");
    }

    #[test]
    fn the_corpus_of_http1_passes() {
        replay("http1");
    }
}
