//! Applies random commands to the store and to a simple model, and compares the two. Also gives randomly damaged input
//! to the decoders.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;

use super::super::*;

/// Key → (create revision, modification revision, version, value).
type Model = BTreeMap<String, (Revision, Revision, u64, Bytes)>;

fn key() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["a", "a/1", "a/2", "b/1", "b/2", "ü", ""]).prop_map(String::from)
}

fn value() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..20).prop_map(Bytes::from)
}

fn operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        2 => (key(), value()).prop_map(|(key, value)| Operation::Put { key, value }),
        1 => key().prop_map(|key| Operation::Delete { key }),
    ]
}

/// A random command. There are few different proposal ids, so that some proposals repeat. There are few different
/// revisions, so that some comparisons succeed.
fn command() -> impl Strategy<Value = Command> {
    let compare = (key(), 0..12_u64).prop_map(|(key, mod_revision)| Compare { key, mod_revision });
    let compare = prop::collection::vec(compare, 0..2);
    let operations = prop::collection::vec(operation(), 0..4);
    let parts = (0..2_u64, 0..40_u64, any::<i64>(), compare, operations);
    parts.prop_map(|(origin, sequence, time_ms, compare, operations)| Command {
        id: ProposalId { origin, sequence },
        time_ms,
        transaction: Transaction {
            compare,
            operations,
        },
    })
}

fn commands() -> impl Strategy<Value = Vec<Command>> {
    prop::collection::vec(command(), 0..60)
}

fn mod_revision_of(model: &Model, key: &str) -> Revision {
    model
        .get(key)
        .map_or(0, |(_, mod_revision, ..)| *mod_revision)
}

/// Applies a transaction to the model and returns the expected outcome.
fn apply_to_model(
    model: &mut Model,
    revision: &mut Revision,
    transaction: &Transaction,
) -> Outcome {
    for Compare { key, mod_revision } in &transaction.compare {
        let actual = mod_revision_of(model, key);
        if actual != *mod_revision {
            let key = key.clone();
            return Outcome::Conflict { key, actual };
        }
    }
    let next_revision = *revision + 1;
    for operation in &transaction.operations {
        match operation {
            Operation::Put { key, value } => {
                let record =
                    model
                        .entry(key.clone())
                        .or_insert((next_revision, 0, 0, Bytes::new()));
                let (create_revision, _, version, _) = *record;
                *record = (create_revision, next_revision, version + 1, value.clone());
                *revision = next_revision;
            }
            Operation::Delete { key } => {
                if model.remove(key).is_some() {
                    *revision = next_revision;
                }
            }
        }
    }
    Outcome::Committed {
        revision: *revision,
    }
}

/// The records of a view whose keys start with `prefix`, as a model.
fn contents(view: &View, prefix: &str) -> Model {
    let to_model_entry = |(key, record): (&str, &Record)| {
        let record = (
            record.create_revision,
            record.mod_revision,
            record.version,
            record.value.clone(),
        );
        (key.to_owned(), record)
    };
    view.range(prefix).map(to_model_entry).collect()
}

/// Applies events to a model, and checks that each event has the correct previous record.
fn replay(model: &mut Model, events: &[Event]) {
    for event in events {
        let to_model_entry = |record: &Record| {
            (
                record.create_revision,
                record.mod_revision,
                record.version,
                record.value.clone(),
            )
        };
        assert_eq!(
            model.get(&*event.key),
            event.previous.as_ref().map(to_model_entry).as_ref()
        );
        match &event.current {
            Some(record) => model.insert(event.key.to_string(), to_model_entry(record)),
            None => model.remove(&*event.key),
        };
    }
}

fn build_store(commands: &[Command]) -> Store {
    let mut store = Store::new();
    for command in commands {
        store.apply(command);
    }
    store
}

proptest! {
    #[test]
    fn the_store_behaves_like_the_model(commands in commands()) {
        let (mut store, mut model, mut revision) = (Store::new(), Model::new(), 0);
        let mut outcomes = BTreeMap::new();
        let mut replayed_model = Model::new();
        for command in &commands {
            let (earlier_view, earlier_model) = (store.view(), model.clone());
            let applied = store.apply(command);
            let is_repeated = outcomes.contains_key(&command.id);
            let outcome = outcomes
                .entry(command.id)
                .or_insert_with(|| apply_to_model(&mut model, &mut revision, &command.transaction));
            prop_assert_eq!(&applied.outcome, outcome);
            prop_assert!(!is_repeated || applied.events.is_empty());
            replay(&mut replayed_model, &applied.events);
            prop_assert_eq!(contents(&earlier_view, ""), earlier_model, "an earlier view should not change");
        }
        let view = store.view();
        prop_assert_eq!(contents(&view, ""), model.clone());
        prop_assert_eq!(replayed_model, model.clone());
        prop_assert_eq!((view.revision(), view.len()), (revision, model.len()));
        let bytes: usize = model.values().map(|(.., value)| value.len()).sum();
        prop_assert_eq!(view.value_bytes(), bytes as u64);
        let records_with_prefix = model.into_iter().filter(|(key, _)| key.starts_with("a/")).collect::<Model>();
        prop_assert_eq!(contents(&view, "a/"), records_with_prefix);
    }

    /// A watcher that lists at any revision and then follows the history has the store's state in the end.
    #[test]
    fn replaying_the_history_on_any_view_gives_the_current_state(
        commands in commands(), commands_before_list: prop::sample::Index, events_max in 0..40_usize,
    ) {
        let bounds = HistoryBounds { events_max, ..HistoryBounds::default() };
        let mut store = Store::new().with_history(bounds);
        let commands_before_list = commands_before_list.index(commands.len() + 1);
        let mut listed_view = store.view();
        for (at, command) in commands.iter().enumerate() {
            store.apply(command);
            if at + 1 == commands_before_list {
                listed_view = store.view();
            }
        }
        prop_assert!(store.usage().history_events <= events_max);
        let mut model = contents(&listed_view, "");
        match store.history(listed_view.revision(), "") {
            Ok(events) => {
                replay(&mut model, &events);
                prop_assert_eq!(model, contents(&store.view(), ""));
            }
            Err(Compacted { oldest }) => {
                prop_assert!(oldest > listed_view.revision());
                prop_assert!(store.history(oldest, "").is_ok());
            }
        }
    }

    #[test]
    fn a_restored_store_behaves_like_the_original(before in commands(), after in commands(), step_bytes in 1..200_usize) {
        let mut original = build_store(&before);
        let mut encoder = original.snapshot().encoder();
        while encoder.encode_more(step_bytes) {}
        let encoded = encoder.finish();
        prop_assert_eq!(&encoded, &original.snapshot().encode(), "the step size must not affect the encoding");
        let mut restored = Store::restore(&encoded).unwrap();
        for command in &after {
            let (one, other) = (original.apply(command), restored.apply(command));
            prop_assert_eq!(one.outcome, other.outcome);
            prop_assert_eq!(one.events, other.events);
        }
        prop_assert_eq!(original.view().digest(), restored.view().digest());
        prop_assert_eq!(original.snapshot().encode(), restored.snapshot().encode());
        let later_events = restored.history(original.revision(), "");
        prop_assert_eq!(later_events, Ok(Vec::new()));
    }

    #[test]
    fn the_digest_shows_any_difference(commands in commands(), extra_operation in operation()) {
        let mut store = build_store(&commands);
        let before = store.view();
        let id = ProposalId { origin: 9, sequence: 9 };
        let transaction = Transaction { compare: Vec::new(), operations: vec![extra_operation] };
        let applied = store.apply(&Command { id, time_ms: 0, transaction });
        let has_changed = !applied.events.is_empty();
        prop_assert_eq!(before.digest() != store.view().digest(), has_changed);
    }

    #[test]
    fn a_command_is_unchanged_after_encoding_and_decoding(command in command()) {
        prop_assert_eq!(Command::decode(&command.encode()).unwrap(), command);
    }

    #[test]
    fn encoded_commands_waste_little_memory(command in command()) {
        let parts = command.transaction.compare.len() + command.transaction.operations.len();
        let encoded = Vec::from(command.encode());
        // 96 and 40 are `COMMAND_OVERHEAD_BYTES` and `PART_OVERHEAD_BYTES` in `command.rs`.
        prop_assert!(encoded.capacity() - encoded.len() <= 96 + 40 * parts);
    }

    #[test]
    fn damaged_snapshots_are_refused(
        commands in commands(), at: prop::sample::Index, bit in 0..8_u32, cut_at: prop::sample::Index,
    ) {
        let encoded = build_store(&commands).snapshot().encode();
        let mut flipped = encoded.to_vec();
        flipped[at.index(encoded.len())] ^= 1 << bit;
        prop_assert!(Store::restore(&flipped).is_err());
        prop_assert!(Store::restore(&encoded[..cut_at.index(encoded.len())]).is_err());
    }

    /// If a snapshot's content is damaged but its checksum is correct, `Store::restore` may return any error, but must
    /// not panic.
    #[test]
    fn forged_snapshots_do_not_panic(
        commands in commands(), edits: Vec<(prop::sample::Index, u8)>, cut_at: prop::sample::Index,
    ) {
        let encoded = build_store(&commands).snapshot().encode();
        // Remove the 8-byte checksum. The edits leave the first byte, the version, unchanged.
        let mut body = encoded[..encoded.len() - 8].to_vec();
        for (at, byte) in edits {
            let at = at.index(body.len() - 1) + 1;
            body[at] = byte;
        }
        body.truncate(1 + cut_at.index(body.len()));
        if let Ok(store) = Store::restore(&snapshot::with_checksum(body)) {
            prop_assert!(store.view().range("").all(|(_, record)| record.mod_revision <= store.revision()));
        }
    }

    #[test]
    fn garbage_commands_do_not_panic(mut bytes: Vec<u8>) {
        let _ = Command::decode(&bytes);
        if let Some(version) = bytes.first_mut() {
            *version = COMMAND_VERSION;
        }
        let _ = Command::decode(&bytes);
    }
}
