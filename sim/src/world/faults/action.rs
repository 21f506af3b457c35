//! [`DriverAction`]: the start or the end of a fault. Test scenarios and fault schedules request these actions, and the
//! driver (the simulation's main loop, in `run/driver.rs`) carries them out.
//!
//! Actions have no durations: the code that requests the start of a fault must also request its end.

use std::time::Duration;

use kagero_interfaces::lanes::Lane;

/// An action that only the driver can carry out, because only the driver can stop hosts and cut links. Each `String` is
/// a machine's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DriverAction {
    /// The cloud announces that it will terminate the machine after this time. This action is only the announcement;
    /// a later `LoseMachine` removes the machine.
    AnnounceTermination(String, Duration),
    /// The cloud takes that announcement back.
    WithdrawTermination(String),
    /// The machine vanishes: its peers see silence, its containers are gone. Only its disk keeps its content.
    LoseMachine(String),
    /// The machine comes back with nothing but its disk, and its process starts.
    ReturnMachine(String),
    /// The machine's process dies and is started again at once. Its containers keep running; its peers see connection
    /// resets.
    RestartProcess(String),
    /// The machine's process has exited by itself, and its supervisor starts a new process.
    StartNextProcess(String),
    /// The machine's process ends, after a clean stop or without one, and no other starts. Its containers keep running.
    EndProcess(String),
    /// Cuts the machine off from all other machines. Clients still reach it.
    CutOff(String),
    /// Drops what the machine sends to other machines.
    Mute(String),
    /// Drops what other machines send to the machine.
    Deafen(String),
    /// Ends `CutOff`, `Mute` and `Deafen`.
    Heal(String),
    /// Cuts these machines off from all others.
    Split(Vec<String>),
    /// Ends a `Split`.
    HealSplit(Vec<String>),
    /// Cuts the connection between these two machines.
    CutLink(String, String),
    /// Ends a `CutLink`.
    HealLink(String, String),
    /// Delays each message from or to the machine by this many milliseconds; 0 ends the fault.
    Slow(String, u32),
    /// Suspends the machine's process, as SIGSTOP would.
    Pause(String),
    /// Ends a `Pause`. The process then sees that time has passed.
    Resume(String),
    /// Stops one lane of the machine's process, as a long computation would.
    Stall(String, Lane),
    /// Ends a `Stall`.
    EndStall(String, Lane),
    /// Makes the machine's process take this percentage of its memory limit; 0 ends the fault.
    FillMemory(String, u64),
    /// Lets the machine's clocks run at this percentage of the correct rate, and moves its wall clock by this many
    /// milliseconds.
    Skew(String, u32, i64),
    /// Ends a `Skew`: lets the machine's clocks run at the correct rate again, and moves its wall clock by this many
    /// milliseconds.
    CorrectClock(String, i64),
}

impl DriverAction {
    /// The machines that it names.
    pub fn machines(&self) -> Vec<&String> {
        match self {
            Self::Split(names) | Self::HealSplit(names) => names.iter().collect(),
            Self::CutLink(one, other) | Self::HealLink(one, other) => vec![one, other],
            Self::AnnounceTermination(name, _)
            | Self::WithdrawTermination(name)
            | Self::LoseMachine(name)
            | Self::ReturnMachine(name)
            | Self::RestartProcess(name)
            | Self::StartNextProcess(name)
            | Self::EndProcess(name)
            | Self::CutOff(name)
            | Self::Mute(name)
            | Self::Deafen(name)
            | Self::Heal(name)
            | Self::Slow(name, _)
            | Self::Pause(name)
            | Self::Resume(name)
            | Self::Stall(name, _)
            | Self::EndStall(name, _)
            | Self::FillMemory(name, _)
            | Self::Skew(name, ..)
            | Self::CorrectClock(name, _) => vec![name],
        }
    }

    /// The name of the counter that counts how often this fault was injected; `None` for an action that ends a fault.
    pub fn counter_name(&self) -> Option<&'static str> {
        Some(match self {
            Self::AnnounceTermination(..) => "fault: notice",
            Self::LoseMachine(_) => "fault: lose",
            Self::RestartProcess(_) => "fault: restart",
            Self::EndProcess(_) => "fault: process ended",
            Self::CutOff(_) => "fault: cut-off",
            Self::Mute(_) => "fault: mute",
            Self::Deafen(_) => "fault: deaf",
            Self::Split(_) => "fault: split",
            Self::CutLink(..) => "fault: link",
            Self::Pause(_) => "fault: pause",
            Self::Stall(..) => "fault: stall",
            Self::FillMemory(_, 1..) => "fault: memory",
            Self::Skew(..) => "fault: skew",
            Self::Slow(_, latency_ms) if *latency_ms > 0 => "fault: slow",
            Self::Slow(..)
            | Self::WithdrawTermination(_)
            | Self::ReturnMachine(_)
            | Self::StartNextProcess(_)
            | Self::Heal(_)
            | Self::HealSplit(_)
            | Self::HealLink(..)
            | Self::Resume(_)
            | Self::EndStall(..)
            | Self::FillMemory(..)
            | Self::CorrectClock(..) => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_fault_is_not_counted() {
        let name = || "n1".to_owned();
        assert_eq!(
            DriverAction::Slow(name(), 20).counter_name(),
            Some("fault: slow")
        );
        assert_eq!(DriverAction::Slow(name(), 0).counter_name(), None);
        assert_eq!(
            DriverAction::Skew(name(), 100, 5).counter_name(),
            Some("fault: skew")
        );
        assert_eq!(DriverAction::CorrectClock(name(), -5).counter_name(), None);
    }
}
