//! [`Slots`] limits how many pulls or downloads run at once, because the registry decides how much memory each of them
//! takes, and for how long.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A number of slots. One registry gets at most half of them, so that a slow registry does not block the others.
#[derive(Debug)]
pub(crate) struct Slots {
    all: Arc<Semaphore>,
    /// By URL. A semaphore lives as long as somebody has or awaits one of its permits.
    registries: Mutex<BTreeMap<String, Weak<Semaphore>>>,
    count: usize,
}

impl Slots {
    /// `count` must be at least 2.
    pub fn new(count: usize) -> Self {
        Self {
            all: Arc::new(Semaphore::new(count)),
            registries: Mutex::default(),
            count,
        }
    }

    /// Waits for a slot, which is held until the result is dropped. The callers for one registry are served in order.
    pub async fn take(&self, registry_url: String) -> [OwnedSemaphorePermit; 2] {
        let acquire = async |semaphore: Arc<Semaphore>| {
            let permit = semaphore.acquire_owned().await;
            permit.expect("no code closes these semaphores")
        };
        let of_registry = acquire(self.semaphore_of(registry_url)).await;
        let of_all = acquire(Arc::clone(&self.all)).await;
        [of_registry, of_all]
    }

    fn semaphore_of(&self, registry_url: String) -> Arc<Semaphore> {
        let registries = self.registries.lock();
        let mut registries = registries.expect("no code panics while it holds this mutex");
        registries.retain(|_, semaphore| semaphore.strong_count() > 0);
        let known = registries.entry(registry_url).or_default();
        known.upgrade().unwrap_or_else(|| {
            let semaphore = Arc::new(Semaphore::new(self.count / 2));
            *known = Arc::downgrade(&semaphore);
            semaphore
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use tokio::sync::watch;
    use tokio::time::Instant;

    use super::*;
    use crate::store::{DOWNLOADS_MAX, PULLS_MAX};
    use crate::testing::Tar;
    use crate::testing::registry::{PackedImage, Server};
    use crate::{Credentials, Digest, ImageStore, Options};

    /// A registry with an image for each number. It sends only the layer of image 0; other downloads stall.
    fn stalling_registry(label: &str) -> Server {
        let packed = |n| PackedImage::new(&[Tar::default().file("a", &format!("{label}{n}"))]);
        let images: Vec<_> = (0..=PULLS_MAX).map(packed).collect();
        Server::start(move |request| {
            let number: usize = request.path.split('/').nth(2).unwrap().parse().unwrap();
            let (path, image) = (&request.path, &images[number]);
            if number > 0 && path.contains("/blobs/") && !path.contains(image.id.as_str()) {
                return image.answer(path).stalls_after(0);
            }
            let digest = Digest::of(&image.manifest);
            let answer = image.answer(path);
            answer.header("Docker-Content-Digest", digest.as_str())
        })
    }

    /// Regression test: hundreds of pulls ran at once, and each could hold a hundred megabytes.
    #[tokio::test]
    async fn stalled_pulls_are_limited_and_block_neither_other_registries_nor_stored_images() {
        let (registry, other_registry) = (stalling_registry("a"), stalling_registry("b"));
        let directory = tempfile::TempDir::new().unwrap();
        let store = ImageStore::open(directory.path(), Options::default()).unwrap();
        let (credentials, progress) = (Credentials::default(), watch::Sender::default());
        let pull = async |server: &Server, number: usize| {
            let name = format!("{}/{number}", server.address);
            store.pull(&name, &credentials, &progress).await
        };
        pull(&registry, 0).await.unwrap();
        // A pull asks for a manifest and a configuration, and then for its layer.
        let expected_count = registry.requests().len() + 2 * (PULLS_MAX / 2) + DOWNLOADS_MAX / 2;
        let stalled_pulls = (1..=PULLS_MAX).map(|number| pull(&registry, number));
        let other_pulls = async {
            let deadline = Instant::now() + Duration::from_secs(60);
            while registry.requests().len() < expected_count {
                assert!(Instant::now() < deadline, "too few pulls have begun");
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            pull(&other_registry, 0).await.unwrap();
            assert_eq!(registry.requests().len(), expected_count);
            pull(&registry, 0).await.unwrap();
        };
        tokio::select! {
            results = futures::future::join_all(stalled_pulls) => panic!("the pulls have ended: {results:?}"),
            () = other_pulls => assert_eq!(registry.requests().len(), expected_count + 1),
        }
    }

    #[tokio::test]
    async fn pulls_that_waited_do_not_fetch_the_manifest_of_an_image_that_has_arrived() {
        let registry = stalling_registry("a");
        let directory = tempfile::TempDir::new().unwrap();
        let store = ImageStore::open(directory.path(), Options::default()).unwrap();
        let (credentials, progress) = (Credentials::default(), watch::Sender::default());
        let name = format!("{}/0", registry.address);
        let pulls = (0..PULLS_MAX).map(|_| store.pull(&name, &credentials, &progress));
        futures::future::try_join_all(pulls).await.unwrap();
        let mut fetches = registry.requests();
        fetches.retain(|request| request.method == "GET" && request.path.contains("/manifests/"));
        assert_eq!(fetches.len(), PULLS_MAX / 2);
    }

    #[test]
    fn many_registries_share_the_slots_and_are_forgotten_afterwards() {
        let slots = Slots::new(4);
        let take = |url: &str| slots.take(url.to_owned()).now_or_never();
        let taken = ["a", "a", "a", "b", "c", "d"].map(take);
        let expected = [true, true, false, true, true, false];
        assert_eq!(taken.each_ref().map(Option::is_some), expected);
        drop(taken);
        assert!(take("d").is_some());
        assert_eq!(slots.registries.lock().unwrap().len(), 1);
    }
}
