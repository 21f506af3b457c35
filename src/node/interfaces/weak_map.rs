//! [`WeakMap`] gives the tasks of one thread a shared value for each name, such as a lock or a semaphore.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// Values by name. A value exists only while somebody holds it, so clients cannot fill the map with old names.
pub struct WeakMap<T>(RefCell<BTreeMap<String, Weak<T>>>);

impl<T> Default for WeakMap<T> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<T> WeakMap<T> {
    /// The value that others hold for `name`, or a new one from `create`.
    pub fn get_or_create(&self, name: &str, create: impl FnOnce() -> T) -> Arc<T> {
        let mut values = self.0.borrow_mut();
        if let Some(value) = values.get(name).and_then(Weak::upgrade) {
            return value;
        }
        values.retain(|_, value| value.strong_count() > 0);
        let value = Arc::new(create());
        values.insert(name.to_owned(), Arc::downgrade(&value));
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_shared_while_it_is_held_and_then_forgotten() {
        let map = WeakMap::default();
        let held = map.get_or_create("a", || 1);
        assert_eq!(*map.get_or_create("a", || 2), 1);
        assert_eq!(*map.get_or_create("b", || 3), 3);
        drop(held);
        assert_eq!(*map.get_or_create("a", || 4), 4);
        assert!(!map.0.borrow().contains_key("b"));
    }
}
