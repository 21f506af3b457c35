//! Keeps code for release 51897ac5 working, which says `args.secret` for `args.cluster.secret`.

use std::ops::{Deref, DerefMut};

use crate::cluster_choice::{ApiChoice, ClusterChoice};

macro_rules! deref_to_cluster {
    ($($args:ty => $choice:ty,)*) => {$(
        impl Deref for $args {
            type Target = $choice;

            fn deref(&self) -> &$choice {
                &self.cluster
            }
        }

        impl DerefMut for $args {
            fn deref_mut(&mut self) -> &mut $choice {
                &mut self.cluster
            }
        }
    )*};
}

deref_to_cluster! {
    crate::evict::EvictArgs => ApiChoice,
    crate::recover::RecoverArgs => ApiChoice,
    crate::revoke::RevokeArgs => ApiChoice,
    crate::roll::RollArgs => ApiChoice,
    crate::status::StatusArgs => ClusterChoice,
}
