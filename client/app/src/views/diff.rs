//! Describes the difference of two lists whose items have stable keys.

/// Defines the changes of one kind of list, because the bindings have no generic types.
macro_rules! changes {
    ($name:ident, $item:ty, $key:ident) => {
        /// One step from a view's previous items to its current ones. An index counts after the earlier steps. An
        /// item that moves is inserted and removed, so apply all steps of an update before showing the result.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[cfg_attr(feature = "ffi", derive(uniffi::Enum))]
        #[expect(missing_docs, reason = "the variants describe their fields")]
        pub enum $name {
            /// The item is inserted at the index.
            Insert { index: u32, item: $item },
            /// The item replaces the one at the index, which has the same key.
            Update { index: u32, item: $item },
            /// The item at the index is removed.
            Remove { index: u32 },
            /// These items replace all.
            Reset { items: Vec<$item> },
        }

        impl $name {
            /// Applies the step to the application's copy of the items.
            pub fn apply(self, copy: &mut Vec<$item>) {
                match self {
                    Self::Insert { index, item } => copy.insert(index as usize, item),
                    Self::Update { index, item } => copy[index as usize] = item,
                    Self::Remove { index } => drop(copy.remove(index as usize)),
                    Self::Reset { items } => *copy = items,
                }
            }

            fn between(old: Option<&[$item]>, new: &[$item]) -> Vec<Self> {
                let Some(old) = old else {
                    return vec![Self::Reset {
                        items: new.to_vec(),
                    }];
                };
                let keys = |items: &[$item]| items.iter().map(|it| it.$key).collect();
                let mut coming: std::collections::HashSet<_> = keys(new);
                let (mut old, mut changes, mut index) = (old.iter().peekable(), Vec::new(), 0);
                for item in new {
                    while old.next_if(|it| !coming.contains(&it.$key)).is_some() {
                        changes.push(Self::Remove { index });
                    }
                    // One item that has moved down is removed, instead of all that have passed it.
                    if old.clone().nth(1).is_some_and(|it| it.$key == item.$key) {
                        changes.extend(old.next().map(|_| Self::Remove { index }));
                    }
                    let before = old.next_if(|it| it.$key == item.$key);
                    coming.remove(&item.$key);
                    if before != Some(item) {
                        let item = item.clone();
                        changes.push(match before {
                            Some(_) => Self::Update { index, item },
                            None => Self::Insert { index, item },
                        });
                    }
                    index += 1;
                }
                changes.extend(old.map(|_| Self::Remove { index }));
                changes
            }
        }
    };
}

pub(super) use changes;
