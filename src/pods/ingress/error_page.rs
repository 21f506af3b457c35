//! The page for a visitor whose site fails. It tells nothing about the cluster; the cause goes to the logs.

use hyper::{Response, StatusCode};

use crate::bodies::{BoxedBody, text_response};

/// Why the proxy has sent an error page, in the extensions of that response.
#[derive(Clone)]
pub(crate) struct Cause(pub(crate) String);

pub(crate) fn error_page(code: StatusCode, cause: impl Into<String>) -> Response<BoxedBody> {
    let cause = cause.into();
    tracing::debug!(code = code.as_u16(), cause, "a visitor gets an error page");
    let text = match code {
        StatusCode::BAD_GATEWAY => "This site does not answer. Please try again later.",
        StatusCode::GATEWAY_TIMEOUT => {
            "This site has not answered in time. Please try again later."
        }
        _ if code.is_client_error() => "You may not see this page.",
        _ => "This site is not available. Please try again later.",
    };
    let mut page = text_response(code, format!("{code}\n\n{text}"));
    page.extensions_mut().insert(Cause(cause));
    page
}
