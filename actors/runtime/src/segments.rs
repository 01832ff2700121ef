//! A segmented FIFO queue for mailbox entries.
//!
//! A single ring buffer would copy all entries each time it doubles, and would allocate ever larger
//! blocks during a burst. This queue allocates small segments instead, and frees each one as soon
//! as it is drained.

use std::collections::VecDeque;

/// Slots per segment. A lower value allocates more often. A higher one misses the allocator's cache
/// of blocks up to 1 KiB (a segment of mailbox entries has 768 bytes).
const SEGMENT_SLOTS: usize = 32;

/// A FIFO queue made of fixed-size segments.
pub(crate) struct SegmentedQueue<T> {
    /// The head segment, which is the only one while the queue is short.
    head: VecDeque<T>,
    /// The following segments. None of them is empty.
    rest: VecDeque<VecDeque<T>>,
}

impl<T> SegmentedQueue<T> {
    pub(crate) const fn new() -> Self {
        Self { head: VecDeque::new(), rest: VecDeque::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.head.is_empty() && self.rest.is_empty()
    }

    pub(crate) fn push_back(&mut self, value: T) {
        let last = self.rest.back_mut().unwrap_or(&mut self.head);
        if last.len() < SEGMENT_SLOTS {
            return last.push_back(value);
        }
        let mut segment = VecDeque::with_capacity(SEGMENT_SLOTS);
        segment.push_back(value);
        self.rest.push_back(segment);
    }

    pub(crate) fn front(&self) -> Option<&T> {
        self.head.front().or_else(|| self.rest.front()?.front())
    }

    pub(crate) fn pop_front(&mut self) -> Option<T> {
        if let Some(value) = self.head.pop_front() {
            return Some(value);
        }
        self.head = self.rest.pop_front()?;
        self.head.pop_front()
    }

    /// Frees the memory of an empty queue, except for `capacity` slots.
    #[inline]
    pub(crate) fn shrink_to(&mut self, capacity: usize) {
        if self.head.capacity() > capacity {
            self.head.shrink_to(capacity);
        }
        if self.rest.capacity() > 0 {
            self.rest.shrink_to(0);
        }
    }
}

impl<T> IntoIterator for SegmentedQueue<T> {
    type Item = T;
    type IntoIter = std::iter::Chain<
        std::collections::vec_deque::IntoIter<T>,
        std::iter::Flatten<std::collections::vec_deque::IntoIter<VecDeque<T>>>,
    >;

    fn into_iter(self) -> Self::IntoIter {
        self.head.into_iter().chain(self.rest.into_iter().flatten())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_is_fifo_across_segments() {
        const N: usize = 10 * SEGMENT_SLOTS + 3;
        let mut queue = SegmentedQueue::new();
        let mut next_in = 0;
        let mut next_out = 0;
        // Three in, two out, so that heads and tails fall anywhere in a segment.
        while next_in < N {
            for _ in 0..3 {
                queue.push_back(next_in);
                next_in += 1;
            }
            for _ in 0..2 {
                assert_eq!(queue.front(), Some(&next_out));
                assert_eq!(queue.pop_front(), Some(next_out));
                next_out += 1;
            }
        }
        assert!(!queue.is_empty());
        assert!(queue.into_iter().eq(next_out..next_in));
    }

    #[test]
    fn memory_is_freed_after_a_burst() {
        let mut queue = SegmentedQueue::new();
        for n in 0..1000 {
            queue.push_back(n);
        }
        while queue.pop_front().is_some() {}
        assert!(queue.is_empty() && queue.front().is_none());
        assert!(queue.head.capacity() <= SEGMENT_SLOTS, "drained segments are freed");
        queue.shrink_to(16);
        assert_eq!((queue.head.capacity() <= 16, queue.rest.capacity()), (true, 0));
    }
}
