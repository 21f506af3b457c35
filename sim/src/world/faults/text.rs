//! Prints and parses fault schedules, so that they can be given on the command line.
//!
//! A fault is written as `START_MS KIND TARGET DURATION_MS PATTERN`. For example, `12340 lose leader 8200 single`
//! means: after 12,340 ms, the leader's machine vanishes for 8,200 ms, and the pattern `single` says that no other
//! fault belongs to this one. Faults are separated by `;` or line ends.

use std::fmt;
use std::str::FromStr;

use super::{Fault, MachineSet, Pattern, PlannedFault, Schedule, Target};

/// The error for a part of a schedule that is not a valid fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a fault; expected e.g. `12340 lose leader 8200 single`")]
pub struct ParseError {
    text: String,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name();
        match self {
            Self::Slow(millis) => write!(f, "{name}:{millis}"),
            Self::TerminationNotice(seconds) => write!(f, "{name}:{seconds}"),
            Self::Skew { percent, jump_ms } => write!(f, "{name}:{percent}:{jump_ms}"),
            _ => f.write_str(name),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader => f.write_str("leader"),
            Self::Follower(number) => write!(f, "follower:{number}"),
            Self::Learner(number) => write!(f, "learner:{number}"),
            Self::Worker(number) => write!(f, "worker:{number}"),
            Self::Machine(number) => write!(f, "machine:{number}"),
            Self::Machines(machines) => {
                let numbers: Vec<String> = machines
                    .numbers()
                    .map(|number| number.to_string())
                    .collect();
                write!(f, "machines:{}", numbers.join("+"))
            }
        }
    }
}

impl fmt::Display for PlannedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            at_ms,
            fault,
            target,
            duration_ms,
            pattern,
        } = self;
        write!(
            f,
            "{at_ms} {fault} {target} {duration_ms} {}",
            pattern.name()
        )
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: Vec<String> = self.faults().iter().map(PlannedFault::to_string).collect();
        f.write_str(&faults.join("; "))
    }
}

fn parse_fault(text: &str) -> Option<Fault> {
    let mut words = text.split(':');
    let name = words.next()?;
    let mut next_number = || words.next()?.parse::<i32>().ok();
    let fault = match name {
        "lose" => Fault::LoseMachine,
        "notice" => Fault::TerminationNotice(next_number()?.try_into().ok()?),
        "restart" => Fault::Restart,
        "cut-off" => Fault::CutOff,
        "mute" => Fault::Mute,
        "deaf" => Fault::Deaf,
        "slow" => Fault::Slow(next_number()?.try_into().ok()?),
        "pause" => Fault::Pause,
        "skew" => Fault::Skew {
            percent: next_number()?.try_into().ok()?,
            jump_ms: next_number()?,
        },
        "split" => Fault::Split,
        "link" => Fault::CutLink,
        _ => return None,
    };
    Some(fault)
}

fn parse_target(text: &str) -> Option<Target> {
    // `leader` has no number, so the default of 0 is only a placeholder.
    let (name, number) = text.split_once(':').unwrap_or((text, "0"));
    if name == "machines" {
        return Some(Target::Machines(parse_machine_set(number)?));
    }
    let number = number.parse().ok()?;
    match name {
        "leader" => Some(Target::Leader),
        "follower" => Some(Target::Follower(number)),
        "learner" => Some(Target::Learner(number)),
        "worker" => Some(Target::Worker(number)),
        "machine" => Some(Target::Machine(number)),
        _ => None,
    }
}

/// Parses machine numbers such as `1+3`.
fn parse_machine_set(text: &str) -> Option<MachineSet> {
    text.split('+')
        .try_fold(MachineSet::default(), |machines, number| {
            let number: u8 = number.parse().ok()?;
            (1..=MachineSet::NUMBER_MAX)
                .contains(&number)
                .then(|| machines.with(number))
        })
}

fn parse_planned_fault(text: &str) -> Option<PlannedFault> {
    let mut words = text.split_whitespace();
    let planned = PlannedFault {
        at_ms: words.next()?.parse().ok()?,
        fault: parse_fault(words.next()?)?,
        target: parse_target(words.next()?)?,
        duration_ms: words.next()?.parse().ok()?,
        pattern: {
            let name = words.next()?;
            Pattern::ALL
                .into_iter()
                .find(|pattern| pattern.name() == name)?
        },
    };
    words.next().is_none().then_some(planned)
}

impl FromStr for Schedule {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let lines = text.split([';', '\n']).map(str::trim);
        let faults: Result<Vec<PlannedFault>, ParseError> = lines
            .filter(|line| !line.is_empty())
            .map(|line| {
                let text = line.to_owned();
                parse_planned_fault(line).ok_or(ParseError { text })
            })
            .collect();
        Ok(Self::new(faults?))
    }
}

#[cfg(test)]
mod tests {
    use super::super::draw::{ScheduleShape, draw};
    use super::*;

    #[test]
    fn a_printed_schedule_can_be_parsed_and_invalid_text_is_rejected() {
        for seed in 0..50 {
            for shape in [
                ScheduleShape::storm(7),
                ScheduleShape::storm_with_notices(7),
            ] {
                let schedule = draw(seed, &shape);
                assert_eq!(schedule.to_string().parse(), Ok(schedule));
            }
        }
        let split: Schedule = "12 split machines:1+3 400 single".parse().unwrap();
        let Target::Machines(machines) = split.faults()[0].target else {
            panic!("{split}");
        };
        assert_eq!(machines.numbers().collect::<Vec<_>>(), [1, 3]);
        assert!(
            "12 link machines:1+32 3 single"
                .parse::<Schedule>()
                .is_err()
        );
        assert!("12 lose nobody 3 single".parse::<Schedule>().is_err());
        assert!("12 lose leader 3 single more".parse::<Schedule>().is_err());
    }
}
