//! Code that users of each release could have written. It is never run: the test is that it compiles. See README.md.

#![allow(
    warnings,
    clippy::all,
    clippy::pedantic,
    reason = "generated, and never called"
)]

#[rustfmt::skip]
mod v0_2_0;
#[rustfmt::skip]
mod v0_3_0;
#[rustfmt::skip]
mod v51897ac5;
#[rustfmt::skip]
mod v617c2f7c;

const fn any<T>() -> T {
    panic!("only its type matters")
}

fn output<F: Future>(_: F) -> F::Output {
    any()
}

fn leak<T>(_: T) -> &'static mut T {
    any()
}
