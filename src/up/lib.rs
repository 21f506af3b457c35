//! `kagero up` and `kagero remove`: make servers a cluster, and change it, through the user's own `ssh`.
//!
//! `up` reads all machines (`machine`), decides (`plan`), tries the plan on each (`checks`), and only then changes them
//! (`install`). Each run decides from what the machines have, so the next one finishes a run that was cut off. The
//! laptop keeps only the secret, the list of machines, and settings for the day on which all of them are empty (`home`).

mod checks;
mod cluster;
mod command;
mod home;
mod install;
mod knock;
mod machine;
mod plan;
mod programs;
mod remove;
mod report;
mod settings;
mod shell;
mod volumes;

pub use command::{UP_EXAMPLES, UpArgs};
pub use home::current_cluster;
pub use remove::{REMOVE_EXAMPLES, RemoveArgs};

/// One error for all machines that have failed, so that the user can mend them together.
fn all<T>(results: impl IntoIterator<Item = anyhow::Result<T>>) -> anyhow::Result<Vec<T>> {
    let (mut values, mut errors) = (Vec::new(), Vec::new());
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) => errors.push(format!("{error:#}")),
        }
    }
    anyhow::ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(values)
}
