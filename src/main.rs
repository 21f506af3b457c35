//! The `kagero` program: passes the command line to [`kagero::cli`].

use std::process::ExitCode;

/// mimalloc is better than the C library's allocator at returning freed memory to the system. This matters because a
/// node runs for months, and its memory use should shrink when objects are deleted.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().collect();
    kagero_batch::runner::run_if_asked(&arguments).unwrap_or_else(|| kagero::cli::main(arguments))
}

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    // `kagero pause` is the idle process that keeps a pod's namespaces alive. Handle this subcommand before any setup.
    // The process runs as long as its pod, so any memory that the setup used would stay in use.
    if std::env::args_os()
        .nth(1)
        .is_some_and(|command| command == "pause")
    {
        kagero::cli::pause::pause();
        return ExitCode::SUCCESS;
    }
    // To create a container, a node runs this program as a child process with the helper subcommand. The helper must
    // start before any file is opened or any thread is started.
    if std::env::args_os()
        .nth(1)
        .is_some_and(|command| command == kagero::env::native::HELPER_SUBCOMMAND)
    {
        return kagero_containers::run_helper(std::env::args_os().skip(2));
    }
    // With huge pages, every few KB that a small node touches keep 2 MB resident. `.cargo/config.toml` has mimalloc
    // turn them off, but `cargo install` does not read that file. If the kernel refuses, that costs only memory.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    let arguments: Vec<_> = std::env::args_os().collect();
    kagero_batch::runner::run_if_asked(&arguments)
        .or_else(|| kagero_compose::in_pod::run_if_asked(&arguments))
        .or_else(|| kagero_restic::run_if_asked(&arguments))
        .unwrap_or_else(|| kagero::cli::main(arguments))
}
