//! [`Disk`]: the folders of volumes on one machine, through `kagero folder` there.

use anyhow::Context;
use kagero_records::usage::{Resource, Supply};
use serde::de::DeserializeOwned;

use super::order::Move;
use crate::install::INSTALLED_PROGRAM;
use crate::machine::Machine;
use crate::shell::{Shell, command_line};

pub struct Disk<'a> {
    shell: &'a mut Shell,
    destination: &'a str,
    data_dir: String,
}

impl<'a> Disk<'a> {
    pub fn of(machine: &'a mut Machine, node: &str) -> Self {
        Self {
            data_dir: machine.facts.data_dir(node),
            shell: &mut machine.shell,
            destination: &machine.facts.destination,
        }
    }

    /// The bytes that volumes may take before the node is short of disk space.
    pub async fn room(&mut self) -> anyhow::Result<u64> {
        let advice = "if it has an older version, run `kagero up` first";
        let disk: Supply = self.ask(&["room"]).await.context(advice)?;
        let reserve = Resource::Disk.threshold(disk);
        Ok(disk.available.saturating_sub(reserve))
    }

    pub async fn has(&mut self, folder: &str) -> anyhow::Result<bool> {
        self.ask(&["exists", folder]).await
    }

    /// Fails unless the folder has its claim's newest data.
    pub async fn size(&mut self, folder: &str) -> anyhow::Result<u64> {
        self.ask(&["size", folder]).await
    }

    /// Leaves an equal copy on `target`, under a name that its node does not use.
    pub async fn copy(&mut self, order: &Move, target: &mut Disk<'_>) -> anyhow::Result<()> {
        let digest = self.run(&["digest", &order.from_folder]).await?;
        let (copy, size) = (order.copy_name(), order.size.map(|it| it.to_string()));
        let mut receive = vec!["receive", &copy, &digest];
        receive.extend(size.as_deref());
        let (send, receive) = (
            self.line(&["send", &order.from_folder]),
            target.line(&receive),
        );
        self.shell.pipe(&send, target.shell, &receive).await
    }

    /// From here on, pods may write to the copy.
    pub async fn publish(&mut self, order: &Move) -> anyhow::Result<()> {
        let renamed = self
            .run(&["rename", &order.copy_name(), &order.to_folder])
            .await;
        renamed.map(drop)
    }

    pub async fn discard_copy(&mut self, order: &Move) -> anyhow::Result<()> {
        self.run(&["discard", &order.copy_name()]).await.map(drop)
    }

    async fn ask<T: DeserializeOwned>(&mut self, step: &[&str]) -> anyhow::Result<T> {
        let text = self.run(step).await?;
        serde_json::from_str(&text).with_context(|| format!("{} says: {text}", self.destination))
    }

    async fn run(&mut self, step: &[&str]) -> anyhow::Result<String> {
        let line = self.line(step);
        let text = self.shell.run(&line, &[]).await;
        text.context(self.destination.to_owned())
    }

    /// The lock lets a step of a run whose connection has broken end first.
    fn line(&self, step: &[&str]) -> String {
        let lock = ["flock", "/run/kagero-folder.lock"];
        let program = [INSTALLED_PROGRAM, "folder", &self.data_dir];
        command_line(&[&lock[..], &program, step].concat())
    }
}
