//! Shared ownership that is cheap to compile.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Weak};

/// An `Arc<T>` that is cheap to compile, for the private fields of a service that others hold.
///
/// For each future that holds an `Arc<T>`, rustc proves `Send` and `Sync` through every type that `T` contains, and it
/// generates their drop glue. Behind a trait object, both happen only where the value is created. Each access costs one
/// indirect call.
///
/// Use `Shared<Arc<T>>` if other code needs the `Arc` itself, as a method with `self: &Arc<Self>` does.
pub struct Shared<T>(Arc<dyn Borrow<T> + Send + Sync>);

/// A reference to a [`Shared`] value that does not keep it alive.
pub struct WeakShared<T>(Weak<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Shared<T> {
    /// Like [`Arc::new`].
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Shared<T> {
    /// Like [`Arc::downgrade`].
    pub fn downgrade(this: &Self) -> WeakShared<T> {
        WeakShared(Arc::downgrade(&this.0))
    }
}

impl<T> WeakShared<T> {
    /// The value, unless it has been dropped.
    pub fn upgrade(&self) -> Option<Shared<T>> {
        self.0.upgrade().map(Shared)
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        Borrow::<T>::borrow(&*self.0)
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: Default + Send + Sync + 'static> Default for Shared<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T: fmt::Debug> fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::fmt(self, f)
    }
}

// As for `Arc<T>`. The trait object would otherwise take these from the types that hold one.
impl<T: RefUnwindSafe> UnwindSafe for Shared<T> {}
impl<T: RefUnwindSafe> RefUnwindSafe for Shared<T> {}

#[cfg(test)]
mod tests {
    use super::Shared;
    use std::sync::Arc;

    #[test]
    fn clones_share_one_value_that_is_dropped_with_the_last() {
        let value = Arc::new(7);
        let first = Shared::new(Arc::clone(&value));
        let second = first.clone();
        let weak = Shared::downgrade(&first);
        assert_eq!(Arc::strong_count(&value), 2);

        drop(first);
        assert_eq!(format!("{:?}", weak.upgrade()), "Some(7)");

        drop(second);
        assert!(weak.upgrade().is_none());
        assert_eq!(Arc::strong_count(&value), 1);
    }
}
