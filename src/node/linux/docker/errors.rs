//! Translates the Docker engine's errors. Some have a status code; others can only be recognised by their text.

use bollard::errors::Error;
use kagero_interfaces::runtime::{PullError, SandboxError, StartError};

/// Whether the error says that the requested container or image does not exist.
pub(super) fn is_missing(error: &Error) -> bool {
    status_of(error) == Some(404)
}

/// Whether the request conflicts with the current state of the container or image. Status 304 means that the operation
/// was already done. Status 409 means, for example, that a name is taken or that a container is stopped or is being
/// removed.
pub(super) fn is_conflict(error: &Error) -> bool {
    matches!(status_of(error), Some(304 | 409))
}

fn status_of(error: &Error) -> Option<u16> {
    match error {
        Error::DockerResponseServerError { status_code, .. } => Some(*status_code),
        _ => None,
    }
}

/// The error for a request that arrives after the runtime was closed.
pub(super) fn runtime_closed() -> Error {
    let err = std::io::Error::other("this node is stopping and starts no more containers");
    Error::IOError { err }
}

/// The engine's error message.
pub(super) fn text(error: &Error) -> String {
    match error {
        Error::DockerResponseServerError { message, .. } => message.clone(),
        Error::DockerStreamError { error } => error.clone(),
        other => other.to_string(),
    }
}

/// Translates an error of `create` or `start` for a container.
pub(super) fn to_start_error(error: &Error, sandbox_id: &str) -> StartError {
    let message = text(error);
    match status_of(error) {
        Some(404) if message.contains("No such image") => StartError::NoImage(message),
        _ if is_sandbox_gone(&message, sandbox_id) => StartError::NoSandbox(message),
        _ if is_command_error(&message) => StartError::Command(message),
        Some(400) => StartError::Config(message),
        _ => StartError::Engine(message),
    }
}

/// Whether the container's sandbox is missing or has ended. The status code varies, so only the message is checked.
fn is_sandbox_gone(message: &str, sandbox_id: &str) -> bool {
    let phrases = ["No such container", "is not running", "non running"];
    message.contains(sandbox_id) && phrases.iter().any(|phrase| message.contains(phrase))
}

/// Whether runc's message says that the container's command cannot be executed.
fn is_command_error(message: &str) -> bool {
    let phrases = [
        "executable file not found",
        "no such file or directory: unknown",
        "permission denied: unknown",
        "exec format error",
        "No command specified",
    ];
    phrases.iter().any(|phrase| message.contains(phrase))
}

/// Translates an error from creating or starting a sandbox.
pub(super) fn to_sandbox_error(error: &Error) -> SandboxError {
    let message = text(error);
    if message.contains("port is already allocated") || message.contains("address already in use") {
        return SandboxError::PortInUse(message);
    }
    SandboxError::Engine(message)
}

/// Translates an error from pulling an image.
pub(super) fn to_pull_error(error: &Error) -> PullError {
    let message = text(error);
    if message.contains("invalid reference format") {
        return PullError::Name(message);
    }
    let auth_phrases = [
        "unauthorized",
        "no basic auth credentials",
        "authentication required",
    ];
    if auth_phrases.iter().any(|phrase| message.contains(phrase)) {
        return PullError::NotFound(format!(
            "{message}: check the name, and give credentials for it (imagePullSecrets)"
        ));
    }
    let not_found_phrases = ["not found", "denied", "manifest unknown", "does not exist"];
    let is_in_message = |phrase: &&str| message.contains(phrase);
    if is_missing(error) || not_found_phrases.iter().any(is_in_message) {
        return PullError::NotFound(message);
    }
    PullError::Unavailable(message)
}
