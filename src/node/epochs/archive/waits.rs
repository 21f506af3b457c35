//! Measures how long nobody has needed some data, before it is removed. No wall clock is asked, since it may be wrong.
//!
//! An empty object `<hours>h_<key>` says that leaders have counted so many hours on their monotonic clocks. Each adds the
//! time since it first saw the object. Time in which no leader runs does not count, so data only ever stays longer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::{Archive, ArchiveError};

/// The unit of the count. A new leader may lose this much.
pub const WAIT_STEP: Duration = Duration::from_secs(3_600);

/// The key and the hours of an object. Earlier releases write a date, which counts as none.
fn parse<'a>(folder: &str, object: &'a str) -> Option<(&'a str, u32)> {
    let (count, key) = object.strip_prefix(folder)?.split_once('_')?;
    let hours = count.strip_suffix('h').and_then(|it| it.parse().ok());
    Some((key, hours.unwrap_or_default()))
}

impl Archive {
    /// How long each of `keys` has been among the keys of this `folder` without a break.
    pub(super) async fn count_waits(
        &self,
        folder: &str,
        keys: BTreeSet<String>,
    ) -> Result<BTreeMap<String, Duration>, ArchiveError> {
        let objects = self.list(folder).await?;
        let mut waits: BTreeMap<String, Duration> =
            keys.into_iter().map(|key| (key, Duration::ZERO)).collect();
        for object in &objects {
            if let Some((key, hours)) = parse(folder, object)
                && let Some(wait) = waits.get_mut(key)
            {
                let since = self.first_seen(object).elapsed();
                *wait = (WAIT_STEP * hours + since).max(*wait);
            }
        }
        let name = |(key, wait): (&String, &Duration)| {
            format!("{folder}{}h_{key}", wait.as_secs() / WAIT_STEP.as_secs())
        };
        let current: BTreeSet<String> = waits.iter().map(name).collect();
        let is_kept = |object: &String| !object.starts_with(folder) || current.contains(object);
        self.seen.borrow_mut().retain(|object, _| is_kept(object));
        for object in current.iter().filter(|it| !objects.contains(it)) {
            self.create_empty(object).await?;
            self.first_seen(object);
        }
        for object in objects.iter().filter(|it| !current.contains(*it)) {
            self.delete(object).await?;
        }
        Ok(waits)
    }

    /// Whether this process has left objects in `folder`.
    pub(super) fn has_waits(&self, folder: &str) -> bool {
        self.seen.borrow().keys().any(|it| it.starts_with(folder))
    }

    fn first_seen(&self, object: &str) -> Instant {
        let mut seen = self.seen.borrow_mut();
        *seen.entry(object.to_owned()).or_insert_with(Instant::now)
    }
}
