//! Questions at the terminal.

use std::io::{self, IsTerminal};

use kagero_client::recover::ask_confirmation;

use crate::session::aside;

pub fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Whether the user says yes. Signals are handled meanwhile.
pub async fn ask(question: String) -> anyhow::Result<bool> {
    aside(move || ask_confirmation(&question))?.await?
}
