//! [`Actions`]: all that a run does to its cluster, as a list that can be printed, replayed and shrunk.
//!
//! A list has a storm's timed faults (`faults/text.rs`) and the operator's *steps*, separated by `;` or line ends. A step
//! is a name with its choices, such as `reboot on=n2 off-ms=5000`. What a scenario chooses outside of its steps is in the
//! step `story`. A choice that a list lacks has its plainest value: no, the least number, or the first option. So a list
//! plays the same whatever the seed draws, also after the scenario has gained a choice.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use super::faults::{ParseError, Schedule};

/// The name of the step that holds the choices outside of all others.
const STORY: &str = "story";

/// One thing that the operator does, or that happens to the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// What happens.
    pub name: String,
    /// Each with its label, in order. A label may repeat.
    pub choices: Vec<(String, String)>,
}

/// The faults and steps of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Actions {
    /// The storm.
    pub schedule: Schedule,
    /// In order.
    pub steps: Vec<Step>,
}

impl Actions {
    /// The number of faults and steps.
    pub fn len(&self) -> usize {
        self.schedule.len() + self.steps.len()
    }

    /// Whether it has neither.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The same list without the actions at these positions.
    #[must_use]
    pub fn without(&self, range: Range<usize>) -> Self {
        let steps = (self.schedule.len()..).zip(&self.steps);
        let steps = steps.filter(|(index, _)| !range.contains(index));
        Self {
            steps: steps.map(|(_, step)| step.clone()).collect(),
            schedule: self.schedule.without(range),
        }
    }

    /// The text of each action.
    pub fn lines(&self) -> Vec<String> {
        let faults = self.schedule.faults().iter().map(ToString::to_string);
        faults
            .chain(self.steps.iter().map(Step::to_string))
            .collect()
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.choices
            .iter()
            .try_for_each(|(label, value)| write!(f, " {label}={value}"))
    }
}

impl fmt::Display for Actions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.lines().join("; "))
    }
}

/// Why a text is no list of actions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// A line that begins with a digit is no fault.
    #[error(transparent)]
    Fault(#[from] ParseError),
    /// Another line is no step.
    #[error("{0:?} is not a step; expected e.g. `reboot on=n2`")]
    Step(String),
}

impl FromStr for Step {
    type Err = ListError;

    fn from_str(text: &str) -> Result<Self, ListError> {
        let mut words = text.split_whitespace();
        let name = words.next().filter(|name| !name.contains('='));
        let choice = |word: &str| {
            let (label, value) = word.split_once('=')?;
            Some((label.to_owned(), value.to_owned()))
        };
        let step = name.map(str::to_owned).zip(words.map(choice).collect());
        let (name, choices) = step.ok_or_else(|| ListError::Step(text.to_owned()))?;
        Ok(Self { name, choices })
    }
}

impl FromStr for Actions {
    type Err = ListError;

    /// Skips empty lines, and those that begin with `#`.
    fn from_str(text: &str) -> Result<Self, ListError> {
        let lines = text.trim_start_matches('\u{feff}').lines();
        let lines = lines.filter(|line| !line.trim_start().starts_with('#'));
        let parts = lines.flat_map(|line| line.split(';')).map(str::trim);
        let (faults, steps): (Vec<&str>, Vec<&str>) = parts
            .filter(|part| !part.is_empty())
            .partition(|part| part.starts_with(|first: char| first.is_ascii_digit()));
        Ok(Self {
            schedule: faults.join(";").parse()?,
            steps: steps
                .into_iter()
                .map(str::parse)
                .collect::<Result<_, _>>()?,
        })
    }
}

/// A step while it is played.
#[derive(Default)]
struct Turn {
    /// Empty until the scenario has chosen what happens.
    name: String,
    /// What the replayed list has, and the scenario has not asked for yet.
    given: Vec<(String, String)>,
    /// The label, the value, and whether a list may leave that value out.
    made: Vec<(&'static str, String, bool)>,
}

impl Turn {
    fn replaying(step: Step) -> Self {
        Self {
            name: step.name,
            given: step.choices,
            made: Vec::new(),
        }
    }

    fn to_step(&self) -> Step {
        // Choices with one label are told apart by their order, so only the last ones can be left out.
        let is_needed = |index: &usize| {
            let mut later = self.made[*index..].iter();
            later.any(|(label, _, is_plain)| *label == self.made[*index].0 && !is_plain)
        };
        let needed = (0..self.made.len())
            .filter(is_needed)
            .map(|index| &self.made[index]);
        Step {
            name: self.name.clone(),
            choices: needed
                .map(|(label, value, _)| ((*label).to_owned(), value.clone()))
                .collect(),
        }
    }
}

/// Records the steps of a run. In a replay, it also gives them.
pub(crate) struct Script {
    /// The steps that a replay has yet to begin; `None` if the scenario draws them.
    waiting: Option<VecDeque<Step>>,
    /// The first is the story.
    turns: Vec<Turn>,
    current: usize,
    pub(crate) skipped: Vec<String>,
    /// The list's choices that were no option.
    absent: Vec<String>,
}

impl Script {
    pub(super) fn new(steps: Option<Vec<Step>>) -> Self {
        let mut waiting = steps.map(VecDeque::from);
        let story = waiting
            .as_mut()
            .and_then(|steps| steps.pop_front_if(|step| step.name == STORY));
        let story = Step {
            name: STORY.to_owned(),
            ..story.unwrap_or_default()
        };
        Self {
            waiting,
            turns: vec![Turn::replaying(story)],
            current: 0,
            skipped: Vec::new(),
            absent: Vec::new(),
        }
    }

    pub(super) fn is_replay(&self) -> bool {
        self.waiting.is_some()
    }

    /// Begins the next step, and returns whether there is one. Without a list, `has_more` decides.
    pub(super) fn begin(&mut self, has_more: bool) -> bool {
        let next = match &mut self.waiting {
            Some(steps) => steps.pop_front().map(Turn::replaying),
            None => has_more.then(Turn::default),
        };
        self.current = if next.is_some() { self.turns.len() } else { 0 };
        self.turns.extend(next);
        self.current > 0
    }

    /// The present step's name. Without a list, that becomes `drawn`.
    pub(super) fn name(&mut self, drawn: String) -> String {
        let turn = &mut self.turns[self.current];
        if self.waiting.is_none() {
            turn.name = drawn;
        }
        turn.name.clone()
    }

    /// The list's next value with this label in the present step.
    pub(super) fn take(&mut self, label: &str) -> Option<String> {
        let given = &mut self.turns[self.current].given;
        let index = given.iter().position(|(other, _)| other == label)?;
        Some(given.remove(index).1)
    }

    pub(super) fn record(&mut self, label: &'static str, value: String, is_plain: bool) {
        self.turns[self.current].made.push((label, value, is_plain));
    }

    pub(super) fn note_absent(&mut self, choice: Option<String>) {
        self.absent.extend(choice);
    }

    /// Takes the present step out of the run.
    pub(super) fn skip(&mut self) {
        assert!(self.current > 0, "only a step can be skipped");
        self.skipped.push(self.turns.remove(self.current).name);
        self.current = 0;
    }

    pub(crate) fn played(&self) -> Vec<Step> {
        let steps = self.turns.iter().map(Turn::to_step);
        let has_content =
            |step: &Step| !(step.name.is_empty() || step.name == STORY && step.choices.is_empty());
        steps.filter(has_content).collect()
    }

    /// What the list has, and no step has asked for or could follow.
    pub(crate) fn unused(&self) -> Vec<String> {
        let choices = self.turns.iter().filter(|turn| !turn.given.is_empty());
        let choices = choices.map(|turn| Step {
            name: turn.name.clone(),
            choices: turn.given.clone(),
        });
        let steps = self.waiting.iter().flatten().cloned();
        let unasked = choices.chain(steps).map(|step| step.to_string());
        unasked.chain(self.absent.iter().cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_reads_back_from_a_line_or_a_file_and_a_wrong_one_is_refused() {
        let line = "12 lose leader 800 single; story sort=follow; reboot on=n2 off-ms=5000; grow";
        let actions: Actions = line.parse().unwrap();
        assert_eq!((actions.len(), actions.to_string()), (4, line.to_owned()));
        let file = format!("\u{feff}# a; b\r\n{}\r\n\r\n", actions.lines().join("\r\n"));
        assert_eq!(file.parse(), Ok(actions.clone()));
        assert_eq!(actions.without(0..3).to_string(), "grow");
        for wrong in ["reboot n2", "on=n2", "12 lose nobody 3 single"] {
            assert!(wrong.parse::<Actions>().is_err(), "{wrong}");
        }
    }
}
