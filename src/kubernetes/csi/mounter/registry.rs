//! [`Registry`]: the sockets at which drivers announce themselves, and who has answered there.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{MESSAGE_CHARS_MAX, RETRIES, Retry};
use crate::calls::{Driver, Socket};

#[derive(Debug, Default)]
pub(super) struct Registry {
    by_path: BTreeMap<String, Plugin>,
    /// Why a folder cannot be listed, by its path.
    errors: BTreeMap<String, String>,
    /// Whether there was a moment at which all sockets had been asked.
    has_settled: bool,
}

#[derive(Debug, Default)]
struct Plugin {
    id: (u64, i64),
    is_being_asked: bool,
    answer: Option<Result<Option<Driver>, String>>,
    retry: Retry,
}

impl Registry {
    pub(super) fn is_empty(&self) -> bool {
        self.by_path.is_empty() && self.errors.is_empty()
    }

    pub(super) fn has_settled(&self) -> bool {
        self.has_settled
    }

    pub(super) fn set(&mut self, sockets: Vec<Socket>, errors: BTreeMap<String, String>) {
        let mut known = std::mem::take(&mut self.by_path);
        for Socket { path, id } in sockets {
            let same = known.remove(&path).filter(|plugin| plugin.id == id);
            self.by_path.insert(
                path,
                same.unwrap_or(Plugin {
                    id,
                    ..Plugin::default()
                }),
            );
        }
        self.errors = errors;
    }

    /// The sockets to ask now.
    pub(super) fn due(&mut self, now: Duration) -> Vec<Socket> {
        self.has_settled |= self.by_path.values().all(|plugin| plugin.answer.is_some());
        let mut due = Vec::new();
        for (path, plugin) in &mut self.by_path {
            if !plugin.is_being_asked
                && !matches!(plugin.answer, Some(Ok(_)))
                && plugin.retry.at <= now
            {
                plugin.is_being_asked = true;
                due.push(Socket {
                    path: path.clone(),
                    id: plugin.id,
                });
            }
        }
        due
    }

    pub(super) fn on_answer(
        &mut self,
        socket: &Socket,
        answer: Result<Option<Driver>, String>,
        now: Duration,
    ) {
        if let Some(plugin) = self
            .by_path
            .get_mut(&socket.path)
            .filter(|it| it.id == socket.id)
        {
            (plugin.is_being_asked, plugin.answer) = (false, Some(answer));
            plugin.retry.postpone(RETRIES, now);
        }
    }

    /// Each driver, with the folder that holds its registry.
    fn with_roots(&self) -> impl Iterator<Item = (&Driver, &str)> {
        self.by_path.iter().filter_map(|(path, plugin)| {
            let driver = plugin.answer.as_ref()?.as_ref().ok()?.as_ref()?;
            Some((driver, path.rsplitn(3, '/').nth(2)?))
        })
    }

    pub(super) fn drivers(&self) -> impl Iterator<Item = &Driver> {
        self.with_roots().map(|(driver, _)| driver)
    }

    /// A driver, and the folder in which it expects its mounts.
    pub(super) fn driver(&self, name: &str) -> Option<(&Driver, &str)> {
        self.with_roots()
            .filter(|(driver, _)| driver.name == name)
            .last()
    }

    pub(super) fn troubles(&self) -> BTreeMap<String, String> {
        let failed = self
            .by_path
            .iter()
            .filter_map(|(path, plugin)| Some((path, plugin.answer.as_ref()?.as_ref().err()?)));
        let all = failed.chain(&self.errors);
        all.map(|(path, why)| (path.clone(), format!("{why:.MESSAGE_CHARS_MAX$}")))
            .collect()
    }
}
