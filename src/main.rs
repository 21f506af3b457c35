//! The `kagero` program: passes the command line to [`kagero::cli`].

use std::process::ExitCode;

/// mimalloc is better than the C library's allocator at returning freed memory to the system. This matters because a
/// node runs for months, and its memory use should shrink when objects are deleted.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // `kagero pause` is the idle process that keeps a pod's namespaces alive. Handle it before any other setup, because
    // it runs as long as its pod, and every memory page that it has touched stays in use.
    if std::env::args_os()
        .nth(1)
        .is_some_and(|command| command == "pause")
    {
        kagero::cli::pause::pause();
        return ExitCode::SUCCESS;
    }
    if std::env::args_os()
        .nth(1)
        .is_some_and(|command| command == kagero::env::native::HELPER_SUBCOMMAND)
    {
        return kagero_containers::run_helper(std::env::args_os().skip(2));
    }
    kagero::cli::main(std::env::args_os().collect())
}
