//! A standalone helper program for this crate's tests. The `kagero` program calls the same function.

fn main() -> std::process::ExitCode {
    kagero_containers::run_helper(std::env::args_os().skip(1))
}
