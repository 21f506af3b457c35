//! Requests or a response in HTTP/1. The proxy of Ingresses must find the same bodies as hyper, however the bytes arrive.

/// Each input is also read in so many pieces.
const PIECES: usize = 40;

pub(crate) fn run(input: &[u8]) {
    let is_request = !input.trim_ascii_start().starts_with(b"HTTP/");
    let cuts: Vec<_> = (1..PIECES)
        .map(|piece| input.len() * piece / PIECES)
        .collect();
    kagero_ingress::compare_with_hyper(input, is_request, &cuts);
}
