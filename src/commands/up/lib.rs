//! `kagero up` and `kagero remove`: make servers a cluster, and change it, through the user's own `ssh`.
//!
//! `up` reads all machines and refuses unfit ones (`logins`, `machine`). If none has had a cluster, it reads the `store`. It decides (`network`, `plan`),
//! tries the plan on each machine (`checks`), and only then changes them (`change`, `install`, `restore`). Each run decides
//! from what the machines and the store have, so the next one finishes a run that was cut off, on any computer. The laptop
//! keeps the secret, the list of machines, and settings for the day on which all of them are empty (`home`).
//!
//! `remove` brings a machine's volumes to the others (`moving`) before it drains and erases that machine.

mod change;
mod checks;
mod choice;
mod cluster;
mod command;
mod home;
mod install;
mod knock;
mod logins;
mod machine;
mod moving;
mod network;
mod plan;
mod prepare;
mod programs;
mod remove;
mod report;
mod restore;
mod settings;
mod shell;
mod store;
mod volumes;
mod wishes;

pub use choice::{Managed, cluster_of};
pub use command::{UP_EXAMPLES, UpArgs};
pub use remove::{REMOVE_EXAMPLES, RemoveArgs};

/// One error for all machines that have failed, so that the user can fix them together.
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
