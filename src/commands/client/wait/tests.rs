//! Tests of the wait, on a paused clock.

use std::future::pending;

use anyhow::anyhow;
use clap::Parser;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

fn refused(code: u16) -> ClientError {
    ClientError::Refused {
        code,
        reason: String::new(),
        message: "no".to_owned(),
    }
}

fn minute() -> Deadline {
    Timeout::<60>::default().deadline()
}

#[test]
fn the_type_of_an_error_decides_whether_to_wait() {
    let waits = |error: anyhow::Error| matches!(error.context("asking").into(), Unmet::NotYet(_));
    for code in [429, 500, 503] {
        assert!(waits(refused(code).into()), "{code}");
    }
    for code in [400, 401, 403, 404, 409] {
        assert!(!waits(refused(code).into()), "{code}");
    }
    assert!(waits(Refusal::VotersChange.into()));
    assert!(!waits(Refusal::OnlyCopy.into()));
    assert!(!waits(Refusal::UnknownNode("n9".to_owned()).into()));
    assert!(!waits(anyhow!("cannot connect")));
}

#[tokio::test(start_paused = true)]
async fn a_failure_ends_the_wait_at_once() {
    let start = Instant::now();
    let result = until::<()>(minute(), async || Err(refused(403).into())).await;
    assert!(result.unwrap_err().is::<ClientError>());
    assert_eq!(start.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_hanging_attempt_ends_at_the_deadline_with_the_last_reason() {
    let (start, mut attempts) = (Instant::now(), 0);
    let result = until::<()>(minute(), async || {
        attempts += 1;
        match attempts {
            1 | 2 => not_yet(format!("reason {attempts}")),
            _ => pending().await,
        }
    });
    let error = result.await.unwrap_err().to_string();
    assert_eq!(error, "reason 2 (waited 1m; --timeout allows more)");
    assert_eq!(start.elapsed(), MINUTE);
}

#[tokio::test(start_paused = true)]
async fn waits_share_a_deadline_and_each_asks_once() {
    let (start, deadline) = (Instant::now(), minute());
    for _ in 0..2 {
        let result = until::<()>(deadline, async || not_yet("never")).await;
        assert!(result.unwrap_err().is::<TimedOut>());
    }
    assert_eq!(start.elapsed(), MINUTE);
    assert_eq!(until(deadline, async || Ok(7)).await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_condition_that_must_hold_begins_again_after_a_lapse() {
    let (start, mut attempts) = (Instant::now(), 0);
    let wait = Wait::new(Deadline::NEVER).every(MINUTE).holding(2 * MINUTE);
    let result = wait.until(async || {
        attempts += 1;
        if attempts == 2 {
            not_yet("lapse")
        } else {
            Ok(())
        }
    });
    result.await.unwrap();
    assert_eq!(start.elapsed(), 4 * MINUTE);
}

#[tokio::test(start_paused = true)]
async fn the_flag_takes_units_or_seconds_and_has_the_commands_default() {
    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        timeout: Timeout<60>,
    }
    let remaining = |line: &str| {
        let line = Line::parse_from(line.split(' '));
        line.timeout.deadline().remaining()
    };
    assert_eq!(remaining("k"), Some(MINUTE));
    assert_eq!(remaining("k --timeout 2m"), Some(2 * MINUTE));
    assert_eq!(remaining("k --timeout 120"), Some(2 * MINUTE));
    assert_eq!(remaining("k --timeout 18446744073709551615"), None);
}
