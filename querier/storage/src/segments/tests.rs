//! Tests of the sealing and merging policy, with numbers as records.

use super::*;

const RECORD_BYTES: usize = 8 << 10;

struct Numbers(Vec<usize>);

impl DataSize for Numbers {
    fn uncompressed_bytes(&self) -> usize {
        self.0.len() * RECORD_BYTES
    }

    fn memory_bytes(&self) -> usize {
        100 + self.0.len()
    }
}

impl Segment for Numbers {
    type Chunk = Self;

    fn seal(chunks: &[Arc<Self>], _earlier: &[Arc<Self>]) -> Result<Self, Error> {
        Self::merge(chunks)
    }

    fn merge(segments: &[Arc<Self>]) -> Result<Self, Error> {
        Ok(Self(segments.iter().flat_map(|segment| segment.0.clone()).collect()))
    }
}

fn list_with(count: usize) -> SegmentList<Numbers> {
    let list = SegmentList::default();
    (0..count).for_each(|number| list.push(Numbers(vec![number])));
    list
}

fn periodic(now_ms: i64) -> MaintenanceMode {
    MaintenanceMode::Periodic { now_ms }
}

#[test]
fn large_buffer_is_sealed_early_without_further_writes() {
    let list = list_with(LARGE_BUFFER_BYTES / RECORD_BYTES);
    list.maintain(periodic(0)).unwrap();
    assert!(!list.is_due(periodic(MAX_LARGE_BUFFER_AGE_MS - 1)));
    assert!(list.is_due(periodic(MAX_LARGE_BUFFER_AGE_MS)));

    list.maintain(periodic(MAX_LARGE_BUFFER_AGE_MS)).unwrap();
    assert!(list.contents().buffer.is_empty());
}

#[test]
fn small_buffer_is_idle_until_it_is_old() {
    for now_ms in [MAX_BUFFER_AGE_MS, -1] {
        let list = list_with(2);
        assert!(list.is_due(MaintenanceMode::Periodic { now_ms: 0 }));
        list.maintain(periodic(0)).unwrap();
        assert!(!list.is_due(MaintenanceMode::Periodic { now_ms: MAX_BUFFER_AGE_MS - 1 }));
        assert_eq!((list.contents().buffer.len(), list.memory_bytes()), (2, 202));

        assert!(list.is_due(MaintenanceMode::Periodic { now_ms }));
        list.maintain(periodic(now_ms)).unwrap();
        assert_eq!((list.contents().buffer.len(), list.memory_bytes()), (0, 102));
    }
}

#[test]
fn tiny_chunks_are_sealed_only_if_they_use_much_memory() {
    for (count, remaining) in [(1, 1), (100, 0)] {
        let live = list_with(0);
        let replayed = list_with(0);
        for _ in 0..count {
            live.push(Numbers(Vec::new()));
            replayed.push(Numbers(Vec::new()));
        }

        live.maintain(periodic(0)).unwrap();
        live.maintain(periodic(MAX_BUFFER_AGE_MS)).unwrap();
        replayed.maintain(MaintenanceMode::Replay).unwrap();
        assert_eq!(live.contents().buffer.len(), remaining);
        assert_eq!(replayed.contents().buffer.len(), remaining);
    }
}

#[test]
fn full_buffer_is_sealed_into_bounded_segments() {
    let list = list_with(2 * MAX_SEGMENT_BYTES / RECORD_BYTES + 1);
    list.maintain(periodic(0)).unwrap();

    let sizes: Vec<_> = list.contents().segments.iter().map(|segment| segment.uncompressed_bytes()).collect();
    assert_eq!(sizes, [MAX_SEGMENT_BYTES, MAX_SEGMENT_BYTES, RECORD_BYTES]);
}

#[test]
fn read_seals_only_a_needed_buffer() {
    let list = list_with(2);
    assert!(list.read(|chunk| chunk.0 == [2]).unwrap().is_empty());
    assert_eq!(list.read(|chunk| chunk.0 == [1]).unwrap()[0].0, [0, 1]);
}

#[test]
fn reads_see_all_records_in_order_during_maintenance() {
    let list = list_with(0);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 0..500 {
                list.push(Numbers(vec![number]));
                let found = Numbers::merge(&list.read(|_| true).unwrap()).unwrap();
                assert!(found.0.into_iter().eq(0..=number));
            }
        });
        for round in (0..).take_while(|_| !writer.is_finished()) {
            list.maintain(periodic(round * MAX_BUFFER_AGE_MS)).unwrap();
        }
    });

    list.maintain(periodic(0)).unwrap();
    let count = list.contents().segments.len();
    assert!(count <= 16, "{count} segments");
    assert_eq!(list.memory_bytes(), 100 * count + 500);
}
