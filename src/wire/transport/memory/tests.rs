//! Tests of the accountant.

use super::*;
use crate::machine::FakeMachine;

fn machine_of(mib: u64) -> Memory {
    Memory::new(Rc::new(FakeMachine::default()), mib << 20)
}

/// Reserves one counted MiB after the other, until that is refused.
fn fill(memory: &Memory, class: Class) -> Vec<Reservation> {
    let bytes = (1 << 20) + class.uncounted_bytes();
    std::iter::from_fn(|| memory.reserve(class, bytes).ok()).collect()
}

#[test]
fn the_shares_add_up_to_less_than_the_limit() {
    for mib in [128, 512, 1_536, 8_192, 1 << 20] {
        let shares = Class::ALL.map(|class| machine_of(mib).share(class) as u64);
        let state = (mib << 20) / 100 * STATE_PERCENT;
        assert!(state + shares.iter().sum::<u64>() < mib << 20, "{mib}");
    }
}

#[test]
fn a_machine_of_8_gib_has_the_highest_limits() {
    for class in Class::ALL {
        assert_eq!(machine_of(8_192).share(class), class.share().1, "{class:?}");
    }
    assert_eq!(fill(&machine_of(8_192), Class::Decoded).len(), 128);
}

#[test]
fn each_flow_leaves_room_for_the_next_until_the_class_is_full() {
    let (memory, class) = (machine_of(512), Class::Streams);
    let held = ["a", "b", "c", "d", "e"].map(|name| fill(&memory.for_flow(name), class));
    assert_eq!(held.each_ref().map(Vec::len), [23, 5, 2, 1, 0]);
    assert!(memory.reserve(class, class.uncounted_bytes()).is_ok());
    drop(held);
    let ledger = memory.accounts.ledger(class);
    assert_eq!((ledger.total, ledger.by_flow.len()), (0, 0));
}

#[test]
fn two_flows_may_each_hold_one_object_beyond_the_share() {
    let memory = machine_of(512);
    let reserve = |name| memory.for_flow(name).reserve(Class::Decoded, 35 << 20);
    let held = ["a", "a", "b", "c"].map(reserve);
    assert_eq!(held.map(|one| one.is_ok()), [true, false, true, false]);
    let mut answers = memory.reserve(Class::Webhooks, 35 << 20).unwrap();
    assert_eq!(answers.grow(1).unwrap_err().code, 429);
}

#[test]
fn what_one_lane_sets_aside_lowers_the_limits_on_another() {
    let accounts = Accounts::new(8 << 30);
    let lane = || accounts.on_lane(Rc::new(FakeMachine::default()));
    lane().set_reserved_bytes(7 << 30);
    assert_eq!(fill(&lane(), Class::Decoded).len(), 128 / LIMIT_DIVISOR);
}

#[test]
fn limits_drop_in_steps_as_less_memory_is_left() {
    let limit_at = |resident_mib: u64, limit_mib: u64| {
        let machine = Rc::new(FakeMachine((resident_mib << 20).into()));
        Memory::new(machine, limit_mib << 20).current_limit(80)
    };
    let small_machine = [256, 257, 384, 385, 512, 513, 2_000].map(|mib| limit_at(mib, 1_024));
    assert_eq!(small_machine, [80, 40, 40, 20, 20, 10, 10]);
    let large_machine = [13_312, 13_313, 14_336, 14_337].map(|mib| limit_at(mib, 16_384));
    assert_eq!(large_machine, [80, 40, 20, 10]);
    assert_eq!(Memory::default().current_limit(80), 80);
}

#[tokio::test(start_paused = true)]
async fn a_limit_is_lower_until_a_reading_shows_that_the_shortage_has_ended() {
    let machine = Rc::new(FakeMachine(600.into()));
    let shortage = Memory::new(machine.clone(), 1_000);
    assert!(shortage.allows(10, 80) && !shortage.allows(11, 80));
    machine.0.set(0);
    assert!(!shortage.allows(11, 80));
    tokio::time::advance(READING_TTL).await;
    assert!(shortage.allows(80, 80) && !shortage.allows(81, 80));
}
