//! Reserves loopback ports for tests, below the range from which the kernel assigns client ports.
//!
//! A port is unbound before its server starts and while a test restarts that server, so binding it does not
//! show that it is available. Tests therefore also lock one file per block of ports, which works across test
//! processes.

use std::collections::VecDeque;
use std::fs::{self, File, TryLockError};
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, bail};
use rand::Rng;

const PORTS: Range<u16> = 10_000..32_000;
const BLOCK_SIZE: u16 = 10;
/// The maximum number of blocks that one process keeps locked. Beyond it, the oldest blocks are released, on
/// the assumption that their tests have finished.
const MAX_RESERVED_BLOCKS: usize = 500;

/// The locked files of this process, oldest first. The kernel releases the locks when the process exits.
static RESERVED: Mutex<VecDeque<File>> = Mutex::new(VecDeque::new());

fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// Locks all blocks that contain `ports`, or returns `None` if one of them is reserved.
fn try_reserve(dir: &Path, ports: Range<u16>) -> Result<Option<Vec<File>>> {
    let mut locks = Vec::new();
    for block in ports.step_by(BLOCK_SIZE.into()) {
        let path = dir.join(block.to_string());
        let file = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
        match file.try_lock() {
            Ok(()) => locks.push(file),
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => bail!("cannot lock {}: {error}", path.display()),
        }
    }
    Ok(Some(locks))
}

/// Reserves `count` consecutive ports and returns the first.
///
/// # Errors
/// Fails if no such range is found.
pub fn free_base_port(count: u16) -> Result<u16> {
    let dir = std::env::temp_dir().join(format!("tricord-test-ports-{}", rustix::process::getuid().as_raw()));
    fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    for _ in 0..1_000 {
        let base = rand::rng().random_range(PORTS.start..PORTS.end.saturating_sub(count));
        let base = base / BLOCK_SIZE * BLOCK_SIZE;
        if let Some(locks) = try_reserve(&dir, base..base + count)?
            && (base..base + count).all(is_free)
        {
            let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
            reserved.extend(locks);
            let excess = reserved.len().saturating_sub(MAX_RESERVED_BLOCKS);
            reserved.drain(..excess);
            return Ok(base);
        }
    }
    bail!("cannot find {count} consecutive free ports")
}

/// Reserves `N` ports.
///
/// # Errors
/// Same as [`free_base_port`].
pub fn free_ports<const N: usize>() -> Result<[u16; N]> {
    let base = free_base_port(N as u16)?;
    Ok(std::array::from_fn(|i| base + i as u16))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_range_that_overlaps_reserved_block() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = |ports| try_reserve(dir.path(), ports).unwrap();
        let first = reserve(10_000..10_012).unwrap();
        assert!(reserve(10_010..10_014).is_none());
        assert!(reserve(10_020..10_024).is_some());
        drop(first);
        assert!(reserve(10_010..10_014).is_some());
    }
}
