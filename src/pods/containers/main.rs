//! The program that this crate's tests start when they need a helper process, e.g. to set up a container. Outside of
//! tests, the `kagero` program calls `run_helper` itself.

fn main() -> std::process::ExitCode {
    kagero_containers::run_helper(std::env::args_os().skip(1))
}
