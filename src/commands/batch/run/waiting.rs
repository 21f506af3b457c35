//! [`Waiting`]: when a run that lacks runners says why, and when it gives up.

use std::time::Duration;

use anyhow::ensure;
use tokio::time::Instant;

/// A reason or an obstacle counts once it has lasted this long.
const DELAY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct Waiting {
    reason: Lasting,
    obstacle: Lasting,
    shown_reason: String,
}

impl Waiting {
    /// Returns whether to show `reason`. Fails if the obstacle lasts.
    pub fn observe(
        &mut self,
        reason: &str,
        obstacle: Option<&str>,
        now: Instant,
    ) -> anyhow::Result<bool> {
        let obstacle = obstacle.unwrap_or_default();
        ensure!(
            !self.obstacle.has_lasted(obstacle, now),
            "no runner can work: {obstacle}"
        );
        let is_news = self.reason.has_lasted(reason, now) && reason != self.shown_reason;
        if is_news {
            reason.clone_into(&mut self.shown_reason);
        }
        Ok(is_news)
    }
}

/// A text, and when it appeared.
#[derive(Default)]
struct Lasting(Option<(String, Instant)>);

impl Lasting {
    fn has_lasted(&mut self, text: &str, now: Instant) -> bool {
        self.0.take_if(|(last, _)| last != text);
        let (_, since) = self.0.get_or_insert_with(|| (text.to_owned(), now));
        !text.is_empty() && now >= *since + DELAY
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_obstacle_ends_the_run_although_it_was_shown_as_a_reason() {
        let (mut waiting, began) = (Waiting::default(), Instant::now());
        let mut observe =
            |step: u32, obstacle| waiting.observe("no image", obstacle, began + DELAY * step);
        assert!(!observe(0, None).unwrap());
        assert!(observe(1, None).unwrap());
        assert!(!observe(2, Some("no image")).unwrap());
        let error = observe(3, Some("no image")).unwrap_err();
        assert_eq!(error.to_string(), "no runner can work: no image");
    }
}
