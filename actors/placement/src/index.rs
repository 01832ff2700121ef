//! Typed indices into the lists of a [`Description`](crate::description::Description).

macro_rules! index {
    ($($(#[$doc:meta])* $name:ident)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u32);

        impl $name {
            /// The index as a `usize`.
            #[must_use]
            pub fn index(self) -> usize {
                self.0 as usize
            }

            /// Wraps a list index. The parsers limit list lengths, so the value fits in a `u32`.
            #[must_use]
            pub fn new(index: usize) -> Self {
                Self(u32::try_from(index).unwrap_or(u32::MAX))
            }
        }
    )*};
}

index! {
    /// The index of a node group.
    GroupIdx
    /// The index of a node.
    NodeIdx
    /// The index of an instance.
    InstanceIdx
}
