//! Searches a node whose keys are behind pointers.
//!
//! In a large tree, each step of a binary search waits for a cache miss. This search reads a few keys before
//! it compares any, so that their misses overlap, and waits only twice.

use super::Item;
use std::cmp::Ordering;
use std::hint::black_box;

/// The group size. The first round reads one element per group, and the second reads the rest of one group.
const STRIDE: usize = 8;

/// Like `slice::partition_point`. `touch` reads from the memory that `is_before` needs.
#[inline(always)]
pub(super) fn partition_point<E>(
    elements: &[E],
    touch: Option<fn(&E) -> usize>,
    is_before: impl Fn(&E) -> bool,
) -> usize {
    let Some(touch) = touch else { return elements.partition_point(is_before) };
    let (groups, _) = elements.as_chunks::<STRIDE>();
    black_box(groups.iter().fold(0, |bits, [.., last]| bits | touch(last)));
    let start = STRIDE * groups.partition_point(|[.., last]| is_before(last));
    let rest = &elements[start..elements.len().min(start + STRIDE - 1)];
    black_box(rest.iter().fold(0, |bits, element| bits | touch(element)));
    start + rest.partition_point(is_before)
}

/// The number of items whose comparison with `key` satisfies `is_low`.
pub(super) fn count_low<T: Item>(items: &[T], key: T::Key<'_>, is_low: impl Fn(Ordering) -> bool) -> usize {
    partition_point(items, T::TOUCH, |item| is_low(item.compare(key)))
}

/// Like `slice::binary_search`.
pub(super) fn find<T: Item>(items: &[T], key: T::Key<'_>) -> Result<usize, usize> {
    let at = count_low(items, key, Ordering::is_lt);
    if items.get(at).is_some_and(|item| item.compare(key).is_eq()) { Ok(at) } else { Err(at) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_every_point_in_a_node_of_every_size() {
        for length in 0..=64 {
            let elements = Vec::from_iter(0..length);
            for point in 0..=length {
                assert_eq!(
                    partition_point(&elements, Some(|n| *n), |n| *n < point),
                    point,
                    "{length} elements"
                );
            }
        }
    }
}
