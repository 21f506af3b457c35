//! [`Packs`] compresses a large update of the network's objects once, for all followers that need the same.
//!
//! Each node needs a route to every other, which takes about 50 bytes in this form. A packed part is an ordinary one with
//! a single change, whose key is [`PACKED_KEY`]. Only a follower that has asked in its hello gets one.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::DeflateDecoder;
use flate2::write::DeflateEncoder;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::workers::StateUpdatePart;
use kagero_store::{Revision, View};
use tokio::sync::OnceCell;

use super::split_into_parts;

/// No object has this key.
const PACKED_KEY: &str = "";
/// Fewer changes are sent as they are.
const CHANGES_MIN: usize = 16;
/// So many updates are kept. Nearly all followers have either the previous copy or none.
const PACKS_MAX: usize = 8;

type Pack = Rc<OnceCell<Option<Rc<[StateUpdatePart]>>>>;

/// Clones share the packs.
#[derive(Clone)]
pub(super) struct Packs {
    /// By the revision that they lead to, and the one that they begin at.
    newest: Rc<RefCell<BTreeMap<(Revision, Revision), Pack>>>,
    threads: WorkerThreads,
}

impl Packs {
    pub(super) fn new(threads: WorkerThreads) -> Self {
        Self {
            newest: Rc::default(),
            threads,
        }
    }

    /// The packed form of [`parts`]; `None` if that is not worth it.
    pub(super) async fn get(
        &self,
        sent: Option<&View>,
        view: &View,
    ) -> Option<Rc<[StateUpdatePart]>> {
        view.changes_since(sent.unwrap_or(&View::default()))
            .nth(CHANGES_MIN)?;
        let pack = {
            let mut newest = self.newest.borrow_mut();
            let key = (view.revision(), sent.map_or(0, View::revision));
            let pack = newest.entry(key).or_default().clone();
            if newest.len() > PACKS_MAX {
                newest.pop_first();
            }
            pack
        };
        let make = async || {
            let (sent, view) = (sent.cloned(), view.clone());
            let packing = move || {
                let earlier = sent.clone().unwrap_or_default();
                parts(sent.is_none(), &earlier, &view)
                    .map(packed)
                    .collect::<Vec<_>>()
            };
            // A panic has been logged, and the plain parts do as well.
            self.threads.compute(packing).await.ok().map(Rc::from)
        };
        pack.get_or_init(make).await.clone()
    }
}

/// The update that leads a follower from `sent` to `view`.
pub(super) fn parts<'a>(
    is_first: bool,
    sent: &'a View,
    view: &'a View,
) -> impl Iterator<Item = StateUpdatePart> + 'a {
    let changes = view.changes_since(sent);
    let changes =
        changes.map(|(key, record)| (key.to_owned(), record.map(|record| record.value.clone())));
    split_into_parts(is_first, changes)
}

fn packed(part: StateUpdatePart) -> StateUpdatePart {
    let plain = rmp_serde::to_vec(&part.changes).expect("keys and bytes can be encoded");
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::new(3));
    let bytes = std::io::Write::write_all(&mut encoder, &plain).and_then(|()| encoder.finish());
    let bytes = Bytes::from(bytes.expect("a vector takes any bytes"));
    StateUpdatePart {
        changes: vec![(PACKED_KEY.to_owned(), Some(bytes))],
        ..part
    }
}

/// The plain form of any part.
pub(super) fn unpacked(
    mut part: StateUpdatePart,
) -> Result<StateUpdatePart, rmp_serde::decode::Error> {
    if let [(key, Some(bytes))] = &part.changes[..]
        && key == PACKED_KEY
    {
        part.changes =
            rmp_serde::from_read(std::io::BufReader::new(DeflateDecoder::new(&bytes[..])))?;
    }
    Ok(part)
}

#[cfg(test)]
mod tests {
    use kagero_replica::testing::store::write;
    use kagero_store::Store;

    use super::*;

    #[actix::test]
    async fn followers_share_a_pack_that_has_the_same_changes() {
        let (mut store, packs) = (Store::new(), Packs::new(WorkerThreads::none()));
        for number in 0..300 {
            write(
                &mut store,
                &format!("nodes//{number}"),
                Some(&"{}".repeat(200)),
            );
        }
        let first = store.view();
        write(&mut store, "nodes//0", None);
        assert!(packs.get(Some(&first), &store.view()).await.is_none());
        for number in 1..30 {
            write(&mut store, &format!("nodes//{number}"), None);
        }
        let (view, none) = (store.view(), View::default());
        for sent in [None, Some(&first)] {
            let pack = packs.get(sent, &view).await.unwrap();
            assert!(Rc::ptr_eq(&pack, &packs.get(sent, &view).await.unwrap()));
            assert!(pack[0].changes[0].1.as_ref().unwrap().len() < 5_000);
            let fields =
                |part: StateUpdatePart| (part.begins_full_state, part.changes, part.is_last);
            let plain = parts(sent.is_none(), sent.unwrap_or(&none), &view).map(fields);
            assert!(
                pack.iter()
                    .map(|part| fields(unpacked(part.clone()).unwrap()))
                    .eq(plain)
            );
        }
    }
}
