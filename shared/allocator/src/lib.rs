//! Installs the global allocator: jemalloc, with the per-thread byte count of [`tricord_model::allocation`].
//!
//! jemalloc does not replace `malloc` for RocksDB and zstd, because the process would then deadlock at startup
//! under libfaketime, which the clock tests use.
//!
//! This is a separate crate so that all other crates can forbid unsafe code.

#[cfg(target_env = "gnu")]
mod glibc_heap;
mod startup_pages;

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::CStr;

use tikv_jemallocator::Jemalloc;
use tricord_model::allocation;

#[cfg(target_env = "gnu")]
pub use glibc_heap::limit_glibc_heap;
pub use startup_pages::release_startup_pages_later;

/// jemalloc returns freed pages within two seconds instead of ten. Large buffers follow the same delay, so that
/// queries reuse them. One arena per core and small thread caches keep fewer free blocks.
const OPTIONS: &CStr =
    c"dirty_decay_ms:2000,oversize_threshold:0,max_background_threads:1,narenas_ratio:1,tcache_max:4096";

// SAFETY: jemalloc defines this symbol as a weak `const char *`, which programs replace. A reference to an array has
// the layout of that pointer, and the array ends with a null byte.
#[expect(unsafe_code, reason = "jemalloc finds its options by the name of the symbol")]
#[unsafe(export_name = "_rjem_malloc_conf")]
#[used]
static MALLOC_CONF: Option<&[u8; OPTIONS.count_bytes() + 1]> = OPTIONS.to_bytes_with_nul().first_chunk();

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

struct CountingAllocator;

// SAFETY: Each method passes its arguments unchanged to `Jemalloc`, which has the same contract.
// `allocation::record` neither allocates nor unwinds.
#[expect(unsafe_code, reason = "GlobalAlloc is an unsafe trait")]
unsafe impl GlobalAlloc for CountingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        allocation::record(layout.size() as i64);
        unsafe { Jemalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        allocation::record(layout.size() as i64);
        unsafe { Jemalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        allocation::record(-(layout.size() as i64));
        unsafe { Jemalloc.dealloc(pointer, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        allocation::record(new_size as i64 - layout.size() as i64);
        unsafe { Jemalloc.realloc(pointer, layout, new_size) }
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicI64, Ordering};

    use tricord_model::allocation::{MemoryAccount, charge, with_account};

    struct UnlimitedAccount(AtomicI64);

    impl MemoryAccount for UnlimitedAccount {
        fn add(&self, bytes: i64) -> bool {
            self.0.fetch_add(bytes, Ordering::Relaxed);
            true
        }
    }

    #[test]
    fn account_has_the_live_bytes_whatever_was_charged() {
        let account = Arc::new(UnlimitedAccount(AtomicI64::new(0)));

        let buffer = with_account(Some(account.clone()), || {
            charge(50 << 20);
            let mut buffer = black_box(vec![0_u8; 1_000]);
            buffer.reserve_exact(2_000);
            drop(black_box(Box::new(7_u64)));
            buffer
        });
        assert_eq!(account.0.load(Ordering::Relaxed), 3_000);

        with_account(Some(account.clone()), || drop(buffer));
        assert_eq!(account.0.load(Ordering::Relaxed), 0);
    }
}
